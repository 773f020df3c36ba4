"""Builds the manual as a static site with Zensical: `make site`.

The site has the README and all that it leads to, in the repository's layout. A linked source file
or directory gets a page too, so the site needs no other host and shows the code of its own version.
For language models, each page is also published as Markdown, and llms.txt lists the pages.
"""

import json
import posixpath
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

from dialect import translate

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
CONTENTS = "docs/README.md"
IMAGES = (".png", ".svg")
MAX_HIGHLIGHTED = 50_000
NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n\n"


class Entry(NamedTuple):
    """An item of the table of contents."""

    title: str
    page: str
    note: str  # what follows the link, with its colon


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


def contents() -> dict[str, list[Entry]]:
    """Returns the pages that the table of contents lists under each of its headings."""
    sections: dict[str, list[Entry]] = {}
    heading = ""
    for line in (ROOT / CONTENTS).read_text(encoding="utf-8").splitlines():
        if line.startswith("#"):
            heading = line.lstrip("# ")
        elif item := re.match(r"\* \[(.+?)\]\(([^)#]+)\)(.*)", line):
            entry = Entry(item[1], posixpath.normpath(f"docs/{item[2]}"), item[3])
            sections.setdefault(heading, []).append(entry)
    return sections


def navigation() -> list[object]:
    sections = [
        {heading: [{entry.title: entry.page} for entry in entries]}
        for heading, entries in contents().items()
    ]
    return [{"Overview": "README.md"}, {"Contents": CONTENTS}, *sections]


def llms_txt() -> str:
    """Returns the README's title and first paragraph, and the table of contents."""
    title, summary, _ = (ROOT / "README.md").read_text(encoding="utf-8").split("\n\n", 2)
    lines = [title, "", f"> {' '.join(summary.split())}"]
    for heading, entries in contents().items():
        lines += ["", f"## {heading}", ""]
        lines += [f"- [{entry.title}]({entry.page}){entry.note}" for entry in entries]
    return "\n".join(lines) + "\n"


def main() -> None:
    with tempfile.TemporaryDirectory() as temporary:
        project = Path(temporary)
        pages = Pages(project / "pages")
        for name in ["README.md", CONTENTS]:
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
        shutil.copytree(project / "pages", project / "site", dirs_exist_ok=True)
        (project / "site/llms.txt").write_text(llms_txt(), encoding="utf-8")
        shutil.rmtree(ROOT / "site", ignore_errors=True)
        shutil.move(project / "site", ROOT / "site")


if __name__ == "__main__":
    main()
