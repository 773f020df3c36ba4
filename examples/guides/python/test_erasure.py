import subprocess
from base64 import b64decode, b64encode

import pytest

# region cipher
from cryptography.hazmat.primitives.ciphers.aead import AESSIV

# endregion
from pydantic import BaseModel
from waiting import suspended

from holdfast_sdk import Holdfast, Job, JobFailedError, PermanentError, Run
from holdfast_sdk.testing import find_binary

app = Holdfast()

ADDRESS = "12 Elm Street"
keys: dict[str, bytes] = {}
parcels: list[str] = []


# region cipher
def cipher(person: str) -> AESSIV:
    key = keys.get(person)  # from your key store: AESSIV.generate_key(512), created at sign-up
    if key is None:
        raise PermanentError("person_erased", "the person's key was deleted")
    return AESSIV(key)


def encrypt(person: str, field: str, text: str) -> str:
    return b64encode(cipher(person).encrypt(text.encode(), [field.encode()])).decode()


def decrypt(person: str, field: str, stored: str) -> str:
    return cipher(person).decrypt(b64decode(stored), [field.encode()]).decode()
    # endregion


async def send_parcel(address: str) -> None:
    parcels.append(address)


# region job
class Delivery(BaseModel):
    person: str
    address: str  # encrypted


async def ship(delivery: Delivery) -> None:
    await send_parcel(decrypt(delivery.person, "address", delivery.address))


@app.workflow("deliver")
async def deliver(run: Run, delivery: Delivery) -> None:
    await run.wait_for("paid", bool)
    await run.step("ship", ship, delivery)


async def submit_delivery(order: int, person: str, address: str) -> Job[None]:
    delivery = Delivery(person=person, address=encrypt(person, "address", address))
    return await app.submit(deliver, delivery, id=f"delivery-{order}", labels={"person": person})
    # endregion


@pytest.fixture(autouse=True)
def _sign_up() -> None:
    parcels.clear()
    keys["p-4711"] = AESSIV.generate_key(512)
    keys["p-4712"] = AESSIV.generate_key(512)


async def test_a_repeated_submit_ships_once_and_stores_no_plaintext() -> None:
    job = await submit_delivery(1, "p-4711", ADDRESS)
    await suspended(app, job)
    await submit_delivery(1, "p-4711", ADDRESS)
    await app.signal(job, "paid", True)
    await app.result(job)

    assert parcels == [ADDRESS]
    stored = history(job)
    assert encrypt("p-4711", "address", ADDRESS) in stored
    assert ADDRESS not in stored


async def test_deleting_a_key_fails_only_that_persons_job() -> None:
    erased = await submit_delivery(2, "p-4711", ADDRESS)
    other = await submit_delivery(3, "p-4712", "3 Oak Lane")
    del keys["p-4711"]
    await app.signal(erased, "paid", True)
    await app.signal(other, "paid", True)

    with pytest.raises(JobFailedError, match="person_erased"):
        await app.result(erased)
    await app.result(other)
    assert parcels == ["3 Oak Lane"]


@pytest.mark.parametrize("text", ["", "Königstraße 1"])
def test_ciphertext_differs_by_person_and_field(text: str) -> None:
    stored = encrypt("p-4711", "address", text)
    assert decrypt("p-4711", "address", stored) == text
    assert stored != encrypt("p-4712", "address", text)
    assert stored != encrypt("p-4711", "name", text)


def history(job: Job[None]) -> str:
    command = [str(find_binary()), "job", "history", job.id, "--output", "json"]
    return subprocess.check_output(command, text=True)
