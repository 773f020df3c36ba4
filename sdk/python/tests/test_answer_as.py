"""People and groups as approvers, on test clusters that answer as a named person."""

import json
import subprocess

import pytest

from holdfast_sdk import ClusterError, Holdfast, JobFailedError, Run
from holdfast_sdk.testing import Cluster, find_binary, run_with_kills

ANN = ["oidc/corp/ann@example.com", "group/corp/eu/finance"]
MALFORMED = ["group/finance", "group//finance", "oidc/corp/", "oidc/"]

app = Holdfast()


@app.job("refund", version=1)
async def refund(run: Run, approver: str) -> bool:
    return await run.ask("approve", bool, timeout=3600, approvers=[approver])


def approve(cluster: Cluster, approver: str) -> str:
    job = app.sync.submit(refund, approver)
    cluster.advance(minutes=5)
    (question,) = app.sync.questions(kind="refund")
    app.sync.answer(question, True)
    assert app.sync.result(job, timeout=60) is True
    return job.id


def test_only_the_person_or_a_member_answers() -> None:
    with Cluster(time_skipping=True, answer_as=ANN) as cluster, cluster.worker(app):
        for approver in ANN:
            job_id = approve(cluster, approver)
            arguments = ["job", "history", job_id, f"--addrs={cluster.addrs[0]}", "--output=json"]
            history = subprocess.check_output([find_binary(), *arguments], text=True)
            author = json.dumps({"name": ANN[0], "unverified": True})
            assert author in json.dumps(json.loads(history))
        with pytest.raises(ClusterError, match="PermissionDenied"):
            approve(cluster, "group/corp/sales")
        for malformed in MALFORMED:
            with pytest.raises(JobFailedError, match="use a full name"):
                app.sync.result(app.sync.submit(refund, malformed), timeout=60)


def test_a_crash_test_answers_as_the_person() -> None:
    only = "before the result of refund was stored"
    run_with_kills(app, lambda cluster: approve(cluster, ANN[1]), answer_as=ANN, only=only)


def test_invalid_names_are_rejected() -> None:
    with pytest.raises(TypeError, match="answer_as must be a list"):
        Cluster(answer_as=ANN[0])
    with pytest.raises(ValueError, match="answer_as has 0 names"):
        Cluster(answer_as=[])
    for malformed in MALFORMED:
        with pytest.raises(ValueError, match="use a full name"):
            Cluster(answer_as=[ANN[0], malformed])
