"""The `holdfast` command, and `python -m holdfast_server`."""

import os
import signal
import subprocess
import sys

from . import binary


def main() -> None:
    command = [str(binary()), *sys.argv[1:]]
    if sys.platform == "win32":
        # Windows cannot replace a process. Ctrl-C reaches both, and the binary shuts down first.
        signal.signal(signal.SIGINT, lambda *_: None)
        sys.exit(subprocess.call(command))
    else:
        # Python ignores these signals, which the binary and its children would inherit.
        for ignored in signal.SIGPIPE, signal.SIGXFSZ:
            signal.signal(ignored, signal.SIG_DFL)
        os.execv(command[0], command)


if __name__ == "__main__":
    main()
