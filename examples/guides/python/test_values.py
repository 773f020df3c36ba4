from datetime import date, timedelta

from pydantic import BaseModel

from holdfast_sdk import Holdfast, Run

app = Holdfast()


# region types
class Loan(BaseModel):
    book: str
    due: date


async def extend(loan: Loan) -> Loan:  # the annotation is the type of the step's result
    return Loan(book=loan.book, due=loan.due + timedelta(weeks=2))


@app.job("renew", version=1)
async def renew(run: Run, loan: Loan) -> int:
    extended = await run.step("extend", extend, loan)
    return extended.due.year  # a Loan with a date, in every replay
    # endregion


async def test_types_survive_json() -> None:
    job = await app.submit(renew, Loan(book="Emma", due=date(2030, 12, 24)))
    assert await app.result(job) == 2031
