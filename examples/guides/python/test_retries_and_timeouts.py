from dataclasses import dataclass
from datetime import timedelta

import pytest

from holdfast_sdk import (
    Backoff,
    Holdfast,
    JobFailedError,
    PermanentError,
    RetryableError,
    Run,
    Snooze,
)

app = Holdfast()

# What each endpoint responds, in order.
statuses = {"busy": [429, 429, 429, 200], "gone": [410], "down": [503, 503]}


@dataclass
class Response:
    status: int
    retry_after: float = 0.01


async def post(url: str) -> Response:
    return Response(statuses[url].pop(0))


# region errors
@app.job("webhook", version=1)
async def webhook(run: Run, url: str) -> int:
    response = await post(url)  # if this raises, the job is retried
    if response.status == 429:
        raise Snooze(response.retry_after)
    if response.status >= 500:
        raise RetryableError("endpoint_down")
    if response.status >= 400:
        raise PermanentError("rejected", f"status {response.status}")
    return response.status
    # endregion


async def test_snooze_uses_no_attempt() -> None:
    url = "busy"
    # region policy
    job = await app.submit(
        webhook,
        url,
        attempts=3,
        backoff=Backoff(first=1, longest=60),  # durations are seconds or a timedelta
        attempt_timeout=timedelta(minutes=10),
        timeout=timedelta(days=1),
    )
    # endregion
    assert await app.result(job) == 200
    assert (await app.get(job)).failures == 0


@pytest.mark.parametrize(("url", "code"), [("gone", "rejected"), ("down", "endpoint_down")])
async def test_failure_has_its_code(url: str, code: str) -> None:
    job = await app.submit(webhook, url, attempts=2, backoff=Backoff(first=0.01))
    with pytest.raises(JobFailedError) as failed:
        await app.result(job)
    assert failed.value.code == code
    assert statuses[url] == []
