"""`get` returns the view that the leader has derived."""

from support import eventually

from holdfast_sdk import JobView, OpenWait


def test_view_names_the_holder_and_the_open_waits(app, kind, start):
    seen = []

    @app.job(kind)
    async def job(run, _):
        seen.append((await app.get(run.job_id)).view)
        await run.wait_for("paid", bool)

    submitted = start(job)
    waiting = JobView("waiting", None, [OpenWait("signal", "paid", 0, None)])
    eventually(lambda: app.sync.get(submitted).view == waiting)
    assert seen[0].phase == "running"
    assert seen[0].holder
    assert submitted.view is None
