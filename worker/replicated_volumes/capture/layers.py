"""Writes a captured volume as up to three tar archives (layers), and an index of the files in them."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from worker.replicated_volumes.capture import index, members
from worker.replicated_volumes.capture.identity import UNKNOWN
from worker.replicated_volumes.capture.index import Layer, Row, Rows
from worker.replicated_volumes.capture.members import Metadata, Observe
from worker.replicated_volumes.capture.tree import order


class LayerWriter:
    """Writes a volume's new layers and its index, and tracks what is reused from the previous backup."""

    def __init__(self, write: Callable[[bytes], None], scratch: Path) -> None:
        self._write, self._stored_rows = write, Rows(scratch)
        self._earlier: list[Layer] = []
        self._earlier_rows: Iterator[Row] = iter(())
        self._ahead: Row | None = None
        self._kept: set[int] = set()
        self._unchanged: Counter[int] = Counter()
        self._layers: dict[int, Layer] = {}
        self._open = Layer(index.NO_LAYER)
        self._rows = Rows(scratch)

    def close(self) -> None:
        """Free the temporary storage of the previous backup's index and of the new index."""
        self._stored_rows.close()
        self._rows.close()

    def build_on(self, stored_index: Iterable[bytes]) -> None:
        """Load the previous backup's index, so that unchanged files can be reused.

        With empty input, nothing is reused.
        """
        rows = self._stored_rows
        self._earlier, self._earlier_rows = rows.load(stored_index), iter(rows)
        self._kept, self._ahead = index.worth_keeping(self._earlier), next(self._earlier_rows, None)
        self._layers = {each.number: Layer(each.number, each.size) for each in self._earlier}

    def unchanged(self, path: bytes, inode: int, stamp: int) -> Row | None:
        """Return a file's row from the previous backup's index, or None if the file must be read again.

        A file must be read again if it is new or changed, or if it is in a layer that this backup does not
        reuse. Calls must come in walk order.
        """
        row = self._ahead
        while row is not None and row.path != path and order(row.path) < order(path):
            row = next(self._earlier_rows, None)
        if row is None or row.path != path:
            self._ahead = row
            return None
        self._ahead = next(self._earlier_rows, None)
        if row.stamp != stamp or row.inode != inode or row.layer not in self._kept:
            return None
        self._unchanged[row.layer] += row.length
        return row

    def outdated(self) -> set[int]:
        """Return the numbers of the earlier layers of which this backup reuses less than half of the bytes.

        Layers without any reused file are left out. Call this after the walk.
        """
        return {each.number for each in self._earlier if 0 < 2 * self._unchanged[each.number] < each.size}

    def begin(self) -> None:
        """Start a new layer, to which the following writes go."""
        self._open = Layer(max(self._layers, default=0) + 1)
        self._layers[self._open.number] = self._open

    def write(self, data: bytes) -> None:
        """Append bytes to the current layer."""
        self._open.size += len(data)
        self._write(data)

    def write_file(
        self, row: Row, metadata: Metadata, file: int, at: int = 0, observe: Observe | None = None
    ) -> Row:
        """Append a regular file to the current layer, and return `row` with its layer, offset and length set.

        The content is read from the descriptor `file`, from the offset `at` on. See `members.write_file`.
        """
        row.layer, row.offset = self._open.number, self._open.size
        members.write_file(self.write, row.path, metadata, file, at, observe)
        row.length = self._open.size - row.offset
        return row

    def keep(self, row: Row) -> None:
        """Include the tar member of `row`, which is already in a layer, in this backup's index.

        Calls must come in walk order.
        """
        layer = self._layers[row.layer]
        layer.add(row.offset, row.offset + row.length)
        if row.stamp:
            layer.reusable += row.length
            row.identity = UNKNOWN  # which is valid only during this capture
            self._rows.append(row)

    def write_index(self) -> tuple[tuple[int, ...], int]:
        """Write the index, and return (reused layers, size).

        The reused layers are given as positions in the previous index's list of layers. The size is the total
        bytes of the tar members that belong to this backup, in both reused and new layers.
        """
        self._open.add(0, self._open.size)
        reused = tuple(at for at, each in enumerate(self._earlier) if self._layers[each.number].current)
        earlier = {each.number for each in self._earlier}
        layers = [e for e in self._layers.values() if (e.current if e.number in earlier else e.size)]
        for layer in layers:
            layer.current.sort()
        self._write(index.first_line(layers))
        for record in self._rows.records():
            self._write(record)
        return reused, sum(end - start for each in layers for start, end in each.current)
