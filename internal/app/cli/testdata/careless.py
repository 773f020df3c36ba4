"""A worker with three faults: a new key for each attempt, no fence, and no second try."""

import json, os, time, urllib.error, urllib.request, uuid

def post(url, body, headers={}):
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"} | headers)
    try:
        return json.load(urllib.request.urlopen(request))
    except urllib.error.HTTPError:
        return {}
    except OSError:
        time.sleep(3600)

api = os.environ["HOLDFAST_HTTP"].split(",")[0] + "/api/v1/"
me = {"owner_id": "careless", "incarnation_id": str(uuid.uuid4())}
while True:
    for claim in post(api + "ClaimNext", {"owner": me, "ttl_ms": 2000, "limit": 1, "wait_ms": 60000}).get("claims", []):
        job = claim["record"]["id"]
        time.sleep(0.5)
        post(os.environ["HOLDFAST_EFFECTS"], {"job": job}, {"Idempotency-Key": str(uuid.uuid4())})
        post(api + "AppendEvent", {"process_id": job, "request": {"event_type": "paid", "payload": 1}})
        post(api + "CompleteProcess", {"process_id": job, "output": {"type": "success", "value": 1}})
