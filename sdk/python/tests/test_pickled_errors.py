"""A pickle names the module of its class, so errors must stay where releases have had them."""

import pickle

import pytest

import holdfast_sdk
from holdfast_sdk._sql.backend import MisuseError

# These were written by 0.4.0.
STEP_ERROR = (
    b"choldfast_sdk._errors\nStepError\np0\n(Vp\np1\nVc\np2\nVm\np3\ntp4\nRp5\n(dp6\nVpath\np7\n"
    b"g1\nsVcode\np8\ng2\nsVmessage\np9\ng3\nsV_causes\np10\n(lp11\ng1\nasb."
)
MISUSE_ERROR = b"choldfast_sdk._sql\nMisuseError\np0\n(Vm\np1\ntp2\nRp3\n."


def test_the_errors_of_a_release_load():
    error = pickle.loads(STEP_ERROR)
    assert type(error) is holdfast_sdk.StepError
    assert (error.path, error.code, error.message) == ("p", "c", "m")
    assert type(pickle.loads(MISUSE_ERROR)) is MisuseError


@pytest.mark.parametrize(
    "name",
    [
        "ClusterError",
        "InterruptedStepError",
        "JobFailedError",
        "PauseKey",
        "PermanentError",
        "ProxyError",
        "ResourceError",
        "RetryableError",
        "SignalTimeoutError",
        "Snooze",
        "ValueStoreError",
    ],
)
def test_a_released_class_has_its_module(name):
    loaded = pickle.loads(f"choldfast_sdk._errors\n{name}\n.".encode())
    assert (loaded.__module__, loaded.__name__) == ("holdfast_sdk._errors", name)
