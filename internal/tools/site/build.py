"""Builds the manual as a static site with Zensical: `make site`.

The site has the README and all that it leads to, in the repository's layout. A linked source file
or directory gets a page too, so the site needs no other host and shows the code of its own version.
"""

import json
import posixpath
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from dialect import translate

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
CONTENTS = "docs/README.md"
# The links of released alert rules lead to these pages, and nothing else does.
UNLINKED = ["docs/operating.md", "docs/security.md"]
IMAGES = (".png", ".svg")
MAX_HIGHLIGHTED = 50_000
NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n\n"


class Pages:
    """Writes the generator's input for files of the repository, and for all that they link to."""

    def __init__(self, directory: Path) -> None:
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        listed = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
        self._files = {name for name in listed if (ROOT / name).is_file()}
        self._directories = {parent.as_posix() for n in self._files for parent in Path(n).parents}
        self._directory = directory
        self._added: set[str] = set()
        self.broken_links: list[str] = []

    def add(self, name: str) -> str:
        """Adds a file or directory, and returns the path of its page."""
        if f"{name}/README.md" in self._files:
            name = f"{name}/README.md"
        page = self._page_of(name)
        if page in self._added:
            return page
        self._added.add(page)
        target = self._directory / page
        target.parent.mkdir(parents=True, exist_ok=True)
        if name.endswith(IMAGES):
            shutil.copyfile(ROOT / name, target)
        else:
            target.write_text(self._markdown(name, page), encoding="utf-8")
        return page

    def _page_of(self, name: str) -> str:
        page = re.sub(r"(^|/)\.", r"\1dot-", name)  # the generator skips hidden files
        if name in self._directories:
            return f"{page}/index.md"
        return page if name.endswith((".md", *IMAGES)) else f"{page}.md"

    def _markdown(self, name: str, page: str) -> str:
        if name in self._directories:
            files = sorted(file for file in self._files if file.startswith(f"{name}/"))
            items = [
                f"* [`{file.removeprefix(f'{name}/')}`]({_relative(self.add(file), page)})\n"
                for file in files
            ]
            return f"{NOT_SEARCHED}# `{name}`\n\n{''.join(items)}"
        text = (ROOT / name).read_text(encoding="utf-8", errors="replace")
        if name.endswith(".md"):
            return translate(text, lambda target: self._relink(name, page, target))
        language = Path(name).suffix[1:] if len(text) < MAX_HIGHLIGHTED else ""
        fence = "`" * 10  # longer than any in the file
        return f"{NOT_SEARCHED}# `{name}`\n\n{fence}{language}\n{text.rstrip()}\n{fence}\n"

    def _relink(self, name: str, page: str, target: str) -> str:
        path, hash_sign, anchor = target.partition("#")
        if not path or ":" in path:
            return target
        linked = posixpath.normpath(posixpath.join(posixpath.dirname(name), path))
        if linked not in self._files and linked not in self._directories:
            self.broken_links.append(f"{name}: there is no {target}")
            return target
        return _relative(self.add(linked), page) + hash_sign + anchor


def _relative(target: str, page: str) -> str:
    return posixpath.relpath(target, posixpath.dirname(page) or ".")


def navigation() -> list[object]:
    """Returns a section for each heading of the table of contents, with the pages of its rows."""
    entries: list[object] = [{"Overview": "README.md"}, {"Contents": CONTENTS}]
    section = entries
    for line in (ROOT / CONTENTS).read_text(encoding="utf-8").splitlines():
        if line.startswith("## "):
            section = []
            entries.append({line.removeprefix("## "): section})
        elif row := re.match(r"\| \[(.+?)\]\(([^)#]+)\)", line):
            section.append({row[1]: posixpath.normpath(f"docs/{row[2]}")})
    return entries


def main() -> None:
    with tempfile.TemporaryDirectory() as temporary:
        project = Path(temporary)
        pages = Pages(project / "pages")
        for name in ["README.md", CONTENTS, *UNLINKED]:
            pages.add(name)
        if pages.broken_links:
            sys.exit("\n".join(pages.broken_links))
        shutil.copy(HERE / "site.css", project / "pages")
        settings = (HERE / "zensical.yml").read_text(encoding="utf-8")
        (project / "mkdocs.yml").write_text(f"{settings}nav: {json.dumps(navigation())}\n")
        # With --strict, a link to a missing heading fails the build.
        command = [sys.executable, "-m", "zensical", "build", "--strict"]
        if status := subprocess.call(command, cwd=project):
            sys.exit(status)
        shutil.rmtree(ROOT / "site", ignore_errors=True)
        shutil.move(project / "site", ROOT / "site")


if __name__ == "__main__":
    main()
