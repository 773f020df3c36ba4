import pytest

from holdfast_sdk import Holdfast, JobFailedError, PermanentError, Run

app = Holdfast()
calls: list[str] = []


async def charge() -> None:
    calls.append("charge")


async def send() -> str:
    calls.append("send")
    if calls.count("send") == 1:
        raise PermanentError("provider_down")
    return "sent"


@app.job("invoice", version=1)
async def invoice(run: Run, number: int) -> str:
    await run.step("charge", charge)
    return await run.step("send", send)


async def test_continue() -> None:
    job = await app.submit(invoice, 17)
    with pytest.raises(JobFailedError):
        await app.result(job)
    # region continue
    await app.continue_job(job, reason="the provider is back")
    # endregion
    assert await app.result(job) == "sent"
    assert calls == ["charge", "send", "send"]
