# shipping.py
from shop import app, book_parcel

from holdfast_sdk import Run


@app.job("ship", version=1, checkable=True)
async def ship(run: Run, item: str) -> None:
    await run.step("book", book_parcel, item)
