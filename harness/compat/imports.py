"""An import hook that resolves the old names in `old_names`, with a `DeprecationWarning`.

A removed module becomes an alias without a file, so the source tree shows only current code. A
module whose classes or functions were moved or renamed gets a `__getattr__` when it is imported.
Aliases written into each module would need no hook, but nothing could check that they are complete.
"""

from __future__ import annotations

import importlib
import os
import sys
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType
from typing import Any, Final

from harness.compat.old_names import ADAPTERS, MODULES, NAMES
from harness.compat.renamed import accept_old_keywords, warn_renamed

_MODULES_WITH_OLD_NAMES: Final = frozenset(name.partition(":")[0] for name in NAMES)


def install() -> None:
    """Install the import hook first in `sys.meta_path`, so that it also sees existing modules."""
    sys.meta_path.insert(0, _Finder())


class _Finder:
    def __init__(self) -> None:
        # Another import hook, such as that of a coverage tool, may in turn delegate to this one.
        self._delegated: set[str] = set()

    def _find_elsewhere(self, name: str, path: Any, target: Any) -> ModuleSpec | None:
        finders = (each for each in sys.meta_path if not isinstance(each, _Finder))
        self._delegated.add(name)
        try:
            return next(filter(None, (f.find_spec(name, path, target) for f in finders)), None)
        finally:
            self._delegated.discard(name)

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> ModuleSpec | None:
        if name in self._delegated or (name not in MODULES and name not in _MODULES_WITH_OLD_NAMES):
            return None
        spec = self._find_elsewhere(name, path, target)
        if name not in MODULES:
            if spec is not None:
                spec.loader = _ExtendingLoader(spec.loader)  # type: ignore[assignment]
            return spec
        # The user has a real module with the old name, as in a folder of their own called
        # `targets`. An editable installation may still list a file that has since moved.
        if spec is not None and spec.has_location and os.access(spec.origin or "", os.F_OK):
            return spec
        # Treat every alias as a package, because the old module may have had submodules. The
        # exception is `__main__`, which runpy refuses to run if it is a package.
        is_package = not name.endswith(".__main__")
        return ModuleSpec(name, _AliasLoader(), is_package=is_package)  # type: ignore[arg-type]


class _Alias(ModuleType):
    """Stands in for a removed module.

    Attributes are read from the replacement module, and also written to it, so that `mock.patch`
    with the old name still takes effect.
    """

    def __getattr__(self, name: str) -> Any:
        if f"{self.__name__}:{name}" in NAMES:
            return _resolve(f"{self.__name__}:{name}")
        if name.startswith("__") or f"{self.__name__}.{name}" in MODULES:
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        return accept_old_keywords(getattr(importlib.import_module(MODULES[self.__name__]), name))

    def __setattr__(self, name: str, value: Any) -> None:
        if name.startswith("__") or isinstance(value, _Alias):  # set by the import system
            super().__setattr__(name, value)
            return
        setattr(*_current_location(self.__name__, name), value)

    def __delattr__(self, name: str) -> None:
        if name in vars(self):
            super().__delattr__(name)
        else:
            delattr(*_current_location(self.__name__, name))


def _current_location(old_module: str, old_name: str) -> tuple[ModuleType, str]:
    """Return the current module and name of an attribute of a removed module."""
    default = f"{MODULES[old_module]}:{old_name}"
    module, _, name = NAMES.get(f"{old_module}:{old_name}", default).partition(":")
    return importlib.import_module(module), name


class _AliasLoader:
    def create_module(self, spec: ModuleSpec) -> ModuleType:
        return _Alias(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        warn_renamed(module.__name__, MODULES[module.__name__])

    def get_code(self, name: str) -> CodeType:
        """Return the code that `python -m OLD_NAME` runs, which runs the replacement module."""
        source = f"import runpy; runpy.run_module({MODULES[name]!r}, run_name='__main__')"
        return compile(source, f"<{name}>", "exec")


class _ExtendingLoader:
    """Wraps a module's loader, and adds the names that the module had in earlier releases."""

    def __init__(self, loader: Any) -> None:
        self._loader = loader

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        def old_name(name: str) -> Any:
            old = f"{module.__name__}:{name}"
            if old not in NAMES:
                raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
            warn_renamed(old, NAMES[old])
            found = _resolve(old)
            setattr(module, name, found)  # warn only once
            return found

        self._loader.exec_module(module)
        module.__getattr__ = old_name  # type: ignore[method-assign]


def _resolve(old: str) -> Any:
    module, _, name = NAMES[old].partition(":")
    if old in ADAPTERS:
        module, name = ADAPTERS[old], old.partition(":")[2]
    return accept_old_keywords(getattr(importlib.import_module(module), name))
