"""What source files say without their comments: string literals, and the names in the code."""

import ast
import pathlib
import re

#: Stands for a value that the program puts into a literal.
VALUE = "\0"
NAME = re.compile(r"[A-Za-z_]\w*")
SWIFT_TOKEN = re.compile(r'//[^\n]*|/\*.*?\*/|(?P<quote>(?P<hashes>#*)"(?:""(?=\n))?)|[()]|\w+', re.DOTALL)
SCRIPT_TOKEN = re.compile(r'//[^\n]*|/\*.*?\*/|"((?:\\.|[^"\\\n])*)"|`((?:\\.|[^`\\])*)`|\w+', re.DOTALL)


class SourceText:
    def __init__(self, paths: list[pathlib.Path]):
        self.literals: set[str] = set()
        self.names: set[str] = set()
        for path in paths:
            text = path.read_text()
            if path.suffix == ".swift":
                # Long messages are several literals, joined by `+`.
                self._read_swift(re.sub(r'"\n *\+ "(?!")', "", text), 0)
            elif path.suffix in (".js", ".c", ".h"):
                self._read_script(text)
            elif path.suffix == ".py" or "python" in text.partition("\n")[0]:
                self._read_python(text)
            else:
                self.literals.update(line for line in text.splitlines() if not line.lstrip().startswith(("#", "//")))

    def _read_swift(self, text: str, offset: int) -> int:
        """Reads to the end, or to the parenthesis that closes an interpolation, and returns the offset behind it."""
        depth = 0
        while depth >= 0 and (token := SWIFT_TOKEN.search(text, offset)):
            offset = token.end()
            if token["quote"]:
                offset = self._read_swift_literal(text, offset, token["quote"][::-1], token["hashes"])
            elif NAME.fullmatch(token[0]):
                self.names.add(token[0])
            depth += {"(": 1, ")": -1}.get(token[0], 0)
        return offset

    def _read_swift_literal(self, text: str, offset: int, closing: str, hashes: str) -> int:
        special = re.compile(rf"{closing}|\\{hashes}(\n *|.)")
        literal = ""
        while True:
            found = special.search(text, offset)
            literal += text[offset:found.start()]
            offset, escaped = found.end(), found[1]
            if escaped is None:
                self.literals.add(literal)
                return offset
            if escaped == "(":
                literal += VALUE
                offset = self._read_swift(text, offset)
            elif not escaped.startswith("\n"):
                literal += "\n" if escaped in "nrt" else escaped

    def _read_script(self, text: str) -> None:
        for token in SCRIPT_TOKEN.finditer(text):
            if literal := token[1] or token[2]:
                self.literals.add(re.sub(r"\$\{[^{}]*\}", VALUE, literal))
            elif NAME.fullmatch(token[0]):
                self.names.add(token[0])

    def _read_python(self, text: str) -> None:
        nodes = list(ast.walk(ast.parse(text)))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        for node in nodes:
            if isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
                self.literals.add(re.sub(r"%[sdg]", VALUE, node.value))
            self.names.update(name for field in ("id", "name", "attr", "arg")
                              if isinstance(name := getattr(node, field, None), str))
