"""Builds an instance of each public class that holds data.

To add the pickles of a release, run this with that release's SDK:

    python pickle_samples.py testdata/pickles/VERSION.pickle.gz
"""

import gzip
import pickle
import sys
from dataclasses import MISSING, fields, is_dataclass
from pathlib import Path

import holdfast_sdk

LARGE_INPUT = "x" * (1 << 20)


def sample_of(cls):
    required = [
        each.name for each in fields(cls) if each.default is each.default_factory is MISSING
    ]
    return cls(**{name: name for name in required})


def samples():
    exported = {name: getattr(holdfast_sdk, name) for name in holdfast_sdk.__all__}
    found = {name: sample_of(each) for name, each in exported.items() if is_dataclass(each)}
    found["Submission"] = holdfast_sdk.Submission("pickled", LARGE_INPUT)
    found["Transcript"] = holdfast_sdk.Transcript()
    found["Transcript"].add(holdfast_sdk.StreamChunk("text", "source", False, False, "cursor"))
    return found


if __name__ == "__main__":
    Path(sys.argv[1]).write_bytes(gzip.compress(pickle.dumps(samples()), mtime=0))
