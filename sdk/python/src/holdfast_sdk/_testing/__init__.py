"""The parts of `holdfast_sdk.testing`."""
