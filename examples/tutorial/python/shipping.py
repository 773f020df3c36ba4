# shipping.py
from shop import app, book_parcel

from holdfast_sdk import Run


@app.workflow("ship")
async def ship(run: Run, item: str) -> None:
    await run.step("book", book_parcel, item)
