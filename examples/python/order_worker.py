"""The README's workflow: it reserves an item, waits for an approval, and ships the item."""

from datetime import timedelta

from holdfast_sdk import Holdfast, Run, Worker

app = Holdfast()  # uses HOLDFAST_HTTP, or the addresses of `holdfast dev`


async def reserve(item: str) -> None:
    print("reserving", item, flush=True)


async def ship(item: str) -> str:
    print("shipping", item, flush=True)
    return "shipped"


# region workflow
@app.workflow("order")
async def order(run: Run, item: str) -> str:
    await run.step("reserve", reserve, item)
    if not await run.ask("approve", bool, title=f"Ship the {item}?", timeout=timedelta(days=3)):
        return "rejected"
    return await run.step("ship", ship, item)
    # endregion


if __name__ == "__main__":
    Worker(app, lease_ttl=5, reclaim=True).run()
