"""Tests a real node against the OpenAPI document that it serves. See README.md."""

import copy
import itertools
import json
import os
import random
import re
import uuid
from collections import Counter
from collections.abc import Iterator
from typing import Any

import pytest
import requests
import schemathesis
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st
from schemathesis import Case, GenerationMode
from schemathesis.checks import not_a_server_error
from schemathesis.specs.openapi import checks

from holdfast_sdk.testing import Cluster

SEED = int(os.environ.get("FUZZ_SEED", "1"))
SCALE = int(os.environ.get("FUZZ_SCALE", "1"))
NODES = int(os.environ.get("FUZZ_NODES", "1"))

# The document leaves most limits to prose, so a node may reject a request that it allows. A node
# also accepts more than the document, such as null for an absent field.
CHECKS: list[Any] = [
    not_a_server_error,
    checks.status_code_conformance,
    checks.content_type_conformance,
    checks.response_headers_conformance,
    checks.response_schema_conformance,
]
LONGEST_WAIT_MS = 60_000
# The calls that take a job's ID or lease from outside its attempt, with their relative frequencies.
ON_A_JOB = {
    "SignalJob": 12,
    "AnswerJob": 12,
    "GetJob": 2,
    "AwaitJob": 2,
    "AwaitJobs": 2,
    "ReadJournal": 2,
    "HeartbeatJobs": 2,
    "CancelJob": 1,
    "RetryJob": 1,
    "WriteStreams": 4,
    "ReadStream": 1,
    "CreateStreamToken": 1,
}
OPERATIONS = [
    *ON_A_JOB,
    *("SubmitJobs", "PollJobs", "AdvanceJobs", "FinishJobs", "ScheduleJobs", "BeginUpload"),
    *("SignalOrSubmitJob", "ReclaimJobs"),
]
# The optional fields whose generated values would get most requests rejected.
SELDOM_VALID = {
    *("id", "caused_by", "unique", "debounce", "not_before", "labels", "number"),
    *("large_input", "large_result", "hints", "approvers", "permit", "cursor", "token"),
    *("digest", "turn"),  # only for workflows
}

Json = dict[str, Any]

# A generated schema is seldom an object. The last of these does not compile.
ANSWER_SCHEMAS: list[Json] = [{}, {"type": "boolean"}, {"required": ["a"]}, {"type": 1}]


class Api:
    """Sends requests, and checks every response against the document."""

    def __init__(self, urls: list[str]) -> None:
        self._urls = urls
        self._session = requests.Session()
        self._session.trust_env = False  # a proxy cannot reach the node
        self.document: Json = self._session.get(f"{urls[0]}/api/v1/openapi.json", timeout=30).json()
        self.schema = schemathesis.openapi.from_dict(self.document)

    def cases(self, name: str, mode: GenerationMode) -> st.SearchStrategy[Case[Any]]:
        return self.schema.find_operation_by_id(name).as_strategy(generation_mode=mode)

    def call(self, name: str, body: Any) -> Json | None:
        """Returns the response, or None after a documented error."""
        operation = self.schema.find_operation_by_id(name)
        return self.send(operation.Case(body=body, media_type="application/json"))

    def send(self, case: Case[Any]) -> Json | None:
        if isinstance(case.body, dict):
            wait = case.body.get("wait_ms")
            if isinstance(wait, int) and 5 < wait <= LONGEST_WAIT_MS:
                case.body["wait_ms"] = 5
        self._urls.append(self._urls.pop(0))
        response = case.call(base_url=self._urls[0], session=self._session, timeout=30)
        case.validate_response(response, checks=CHECKS)
        body: Json = response.json()
        request = f"{case.path} {case.body!r}"
        if response.status_code != 200:
            responses = self.document["paths"][case.path]["post"]["responses"]
            listed = re.findall(r"\w+", responses[str(response.status_code)]["description"])
            assert body["code"] in listed, f"undocumented error {body} from {request}"
            return None
        # A worker would repeat such a request forever.
        assert not any("retry" in s for s in body.get("statuses", ())), f"{body} from {request}"
        return body


@pytest.fixture(scope="module")
def api() -> Iterator[Api]:
    print(f"FUZZ_SEED={SEED}")
    with Cluster(NODES) as cluster:
        yield Api(list(cluster.urls))


def examples(count: int) -> settings:
    # Shrinking needs repeatable responses, but the node keeps its state.
    return settings(
        max_examples=count * SCALE,
        phases=[Phase.generate],
        database=None,
        deadline=None,
        suppress_health_check=list(HealthCheck),
    )


def test_the_document_is_valid(api: Api) -> None:
    api.schema.validate()
    operations = {path.removeprefix("/api/v1/") for path in api.document["paths"]}
    # The tests' cluster runs in real time, and rejects every SkipTime.
    assert operations == {*OPERATIONS, "SkipTime"}


@pytest.mark.parametrize("mode", GenerationMode, ids=lambda mode: mode.value)
@pytest.mark.parametrize("name", OPERATIONS)
def test_generated_requests(api: Api, name: str, mode: GenerationMode) -> None:
    @seed(SEED)
    @examples(12)
    @given(api.cases(name, mode))
    def send(case: Case[Any]) -> None:
        api.send(case)

    send()


def generate(api: Api, name: str, count: int, choice: str | None = None) -> list[Json]:
    """Returns values of a schema of the document. choice selects a field of its oneOf."""
    schema = copy.deepcopy(api.document["components"]["schemas"][name])
    if choice:
        for other in {one["required"][0] for one in schema.pop("then")["oneOf"]} - {choice}:
            del schema["properties"][other]
        schema["required"] = [*schema.get("required", ()), choice]
    body = {"required": True, "content": {"application/json": {"schema": schema}}}
    paths = {"/": {"post": {"requestBody": body, "responses": {}}}}
    operation = schemathesis.openapi.from_dict(api.document | {"paths": paths})["/"]["POST"]
    values: list[Json] = []

    @seed(SEED)
    @examples(count)
    @given(operation.as_strategy())
    def collect(case: Case[Any]) -> None:
        # JSON Schema counts 1.0 as an integer, and a node does not.
        values.append(json.loads(json.dumps(case.body), parse_float=integer_if_whole))

    collect()
    return values


def integer_if_whole(text: str) -> float:
    return int(float(text)) if text.endswith(".0") else float(text)


def generate_choices(api: Api, name: str, count: int) -> list[list[Json]]:
    """Returns values for each field of a schema's oneOf."""
    choices = api.document["components"]["schemas"][name]["then"]["oneOf"]
    return [generate(api, name, count, one["required"][0]) for one in choices]


class Life:
    """Takes one real job through generated requests.

    A generated ID or path matches nothing, so those are replaced: always by the job's ID and lease,
    and mostly by paths and offers that its journal has.
    """

    def __init__(self, api: Api, rng: random.Random, reached: Counter[str]) -> None:
        self._api, self._rng, self._reached = api, rng, reached
        self._id = uuid.uuid4().hex
        self._worker = {"id": "fuzzer", "kinds": [self._id]}
        self._lease: Json | None = None
        self._calls: dict[str, Json] = {}
        self._offers: dict[str, str] = {}
        self._numbers = itertools.count()

    def submit(self, job: Json) -> None:
        job = self._plausible(job) | {"kind": self._id, "id": self._id}
        for spec in job, {"kind": self._id, "id": self._id, "backoff": {"first_ms": 1}}:
            if self._api.call("SubmitJobs", {"jobs": [spec]}):
                return

    def poll(self) -> bool:
        """Reports whether the job is leased."""
        if not self._lease:
            poll = {"worker": self._worker, "poll_id": uuid.uuid4().hex, "limit": 1}
            response = self._api.call("PollJobs", poll | {"lease_ms": 60_000, "wait_ms": 5})
            assert response is not None
            for attempt in response["attempts"]:
                self._lease = attempt["lease"]
                self._learn("replayed", attempt["journal"])
        return self._lease is not None

    def advance(self, records: list[Json], waits: list[Json], prompt: Json) -> None:
        rng = self._rng
        pending = [path for path, call in self._calls.items() if not call["done"]]
        records = [self._record(record) for record in records]
        for record in records:
            if "question" in record and rng.random() < 0.5:
                record["prompt"] = self._plausible(prompt)
        if rng.random() < 0.3:  # a generated step seldom lives until a replay
            records.append({"path": f"call {next(self._numbers)}", "result": None})
        waits = [self._wait(wait, rng.choice(pending)) for wait in waits if pending]
        flags = {"suspend": bool(waits) and rng.random() < 0.6, "cleaning_up": rng.random() < 0.3}
        self._attempt("AdvanceJobs", {"records": records, "waits": waits} | flags)

    def finish(self, attempt: Json) -> None:
        self._attempt("FinishJobs", self._plausible(attempt))

    def steer(self, name: str, body: Json) -> None:
        if name == "HeartbeatJobs":
            body = body | {"worker": self._worker, "leases": [self._lease] if self._lease else []}
        elif name == "AwaitJobs":
            body = self._plausible(body) | {"job_ids": [self._id, *body["job_ids"]]}
        elif name == "WriteStreams":
            texts = [self._plausible(body)]
            write = {"lease": self._lease, "sequence": next(self._numbers), "texts": texts}
            body = {"writes": [write]}
        else:
            body = self._plausible(body) | {"job_id": self._id}
        if (response := self._api.call(name, body)) is not None:
            self._reached[name] += 1
            self._reached["chunk"] += len(response.get("chunks", ()))

    def _attempt(self, name: str, attempt: Json) -> None:
        request = {"attempts": [attempt | {"lease": self._lease}]}
        for _ in range(self._rng.choice([1, 1, 1, 2])):  # a worker repeats requests
            for status in (self._api.call(name, request) or {}).get("statuses", ()):
                self._reached[f"{name} {status['state']}"] += 1
                self._learn("recorded", status["recorded"])
                self._learn("resolved", status["resolved"])
                for offer in status["offers"]:
                    self._reached["offer"] += 1
                    self._offers[offer["path"]] = offer["offer_id"]
                if status["state"] != "running":
                    self._lease = None

    def _learn(self, how: str, calls: list[Json]) -> None:
        for call in calls:
            self._reached[f"{how} {call.get('type', 'other')}"] += 1
            self._reached["payload"] += "payload" in call
            self._calls[call["path"]] = self._calls.get(call["path"], {}) | call

    def _record(self, generated: Json) -> Json:
        record: Json = self._plausible(generated)
        if self._mostly():
            record["path"] = f"{self._rng.choice(['', 'scope/'])}call {next(self._numbers)}"
            sends = [call["send_path"] for call in self._calls.values() if "send_path" in call]
            if "sent_within_ms" in record and sends:
                record["path"] = self._rng.choice(sends)
            elif "sent_within_ms" in record:
                record = {"path": record["path"], "question": True}
        return record

    def _wait(self, generated: Json, path: str) -> Json:
        wait = self._plausible(generated) | {"path": path, "offer_id": self._offers.get(path, "")}
        if self._mostly():
            wait["members"] = []
        if self._rng.random() < 0.5:
            wait["rejection"] = ""
        return wait

    def _mostly(self) -> bool:
        return self._rng.random() < 0.93

    def _plausible(self, generated: Json) -> Json:
        """Returns a copy in which most fields have values that a node accepts."""
        rng, result = self._rng, copy.deepcopy(generated)
        paths = list(self._calls) or ["call 0"]
        for name, value in generated.items():
            if name in ("input", "result", "value", "progress", "payload") or not self._mostly():
                continue
            if name in SELDOM_VALID:
                del result[name]
            elif name in ("path", "after"):
                result[name] = rng.choice(paths) if isinstance(value, str) else rng.randrange(4)
            elif name in ("causes", "unreached") and isinstance(value, list):
                result[name] = rng.choices(paths, k=len(value))
            elif name in ("kind", "signal", "name", "key", "stream", "source", "text"):
                result[name] = "approve"
            elif name == "schema":
                result[name] = rng.choice(ANSWER_SCHEMAS)
            elif name == "backoff":
                result[name] = {"first_ms": rng.choice([1, 1, 10_000])}
            elif name == "limit_keys":
                result[name] = [self._id] if value else []
            elif name.endswith("_ms"):
                result[name] = rng.choice([0, 60_000] if "timeout" in name else [0, 1, 60_000])
            elif name in ("priority", "attempts"):
                result[name] = value % 4
            elif isinstance(value, dict):
                result[name] = self._plausible(value)
        return result


def test_generated_requests_for_real_jobs(api: Api) -> None:
    records, finishes = generate_choices(api, "JobRecord", 8), generate_choices(api, "JobFinish", 8)
    jobs, waits = generate(api, "JobSpec", 20), generate(api, "JobWait", 20)
    prompts = generate(api, "JobPrompt", 20)
    schemas = {name: f"{name}Request" for name in ON_A_JOB} | {"WriteStreams": "JobStreamText"}
    steering = {name: generate(api, schema, 8) for name, schema in schemas.items()}

    expected = {
        *(f"recorded {t}" for t in ("step", "timer", "signal", "question", "child", "version")),
        *("resolved timer", "offer", "replayed step", "SignalJob", "HeartbeatJobs"),
        *("AdvanceJobs running", "AdvanceJobs suspended", "FinishJobs ended"),
        *("WriteStreams", "chunk", "CreateStreamToken", "payload"),
    }
    rng, reached = random.Random(SEED), Counter[str]()
    # Timers and backoffs make the responses, and so all later choices, depend on timing. The rarest
    # outcomes occur about twice in 60 jobs, so more jobs follow until each has occurred.
    for count in range(600 * SCALE):
        if count >= 60 * SCALE and expected <= set(+reached):
            break
        life = Life(api, rng, reached)
        life.submit(rng.choice(jobs))
        for _ in range(30):
            if rng.random() < 0.5:
                name = rng.choices(list(ON_A_JOB), list(ON_A_JOB.values()))[0]
                life.steer(name, rng.choice(steering[name]))
            if not life.poll():
                break
            if rng.random() < 0.08:
                life.finish(rng.choice(rng.choice(finishes)))
            else:
                some = [rng.choice(rng.choice(records)) for _ in range(rng.choice([0, 1, 1, 2]))]
                life.advance(some, rng.choices(waits, k=rng.randrange(3)), rng.choice(prompts))
        life.steer("ReadStream", rng.choice(steering["ReadStream"]))

    print(dict(sorted(reached.items())))
    assert not expected - set(+reached), "the requests no longer reach real jobs"
