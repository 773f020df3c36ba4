from holdfast_sdk import Holdfast, Run

app = Holdfast()


@app.job("greet")
async def greet(run: Run, name: str) -> str:
    return f"Hello, {name}"


async def test_submit() -> None:
    job = await app.submit(greet, "Ann")
    greeting = await app.result(job)
    assert greeting == "Hello, Ann"
