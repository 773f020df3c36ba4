"""Applications keep the SDK's objects in caches, and pass its errors between processes."""

import pickle
from dataclasses import MISSING, fields, is_dataclass

import pytest

import holdfast_sdk
from holdfast_sdk import StepError, StreamChunk, Submission, Transcript

EXPORTED = [getattr(holdfast_sdk, name) for name in holdfast_sdk.__all__]
RECORDS = [each for each in EXPORTED if is_dataclass(each) and each is not Submission]


def copy_of(value):
    return pickle.loads(pickle.dumps(value))


@pytest.mark.parametrize("cls", RECORDS)
def test_a_record_survives_pickling(cls):
    required = [each for each in fields(cls) if each.default is each.default_factory is MISSING]
    sample = cls(**{each.name: each.name for each in required})
    assert copy_of(sample) == sample


def test_a_submission_keeps_its_large_input(app, kind):
    large = "x" * (1 << 20)
    (job,) = app.sync.submit_many([copy_of(Submission(kind, large))])
    assert app.sync.get(job).input == large


def test_a_transcript_keeps_its_text():
    transcript = Transcript()
    transcript.add(StreamChunk("text", "source", False, False, "cursor"))
    assert str(copy_of(transcript)) == "text"


def test_an_error_keeps_its_fields():
    error = copy_of(StepError("path", "code", "message"))
    assert type(error) is StepError
    assert (error.path, error.code, error.message) == ("path", "code", "message")
