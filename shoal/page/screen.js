// A terminal's screen: it reads the part of xterm's control sequences that shells, editors and pagers use, and
// passes over the rest. It knows nothing of the document. A cell is { text, style }; a wide character's second
// cell has no text. A color is null, a number of the 256, or "#rrggbb".

export const SCROLLBACK = 2000;
const PLAIN = Object.freeze({ color: null, background: null, bold: false, faint: false, italic: false, underline: false, inverse: false, hidden: false });
const SWITCHES = {
  1: { bold: true }, 2: { faint: true }, 3: { italic: true }, 4: { underline: true }, 7: { inverse: true }, 8: { hidden: true },
  22: { bold: false, faint: false }, 23: { italic: false }, 24: { underline: false }, 27: { inverse: false }, 28: { hidden: false },
  39: { color: null }, 49: { background: null }, 0: PLAIN,
};
const LINES = { j: "┘", k: "┐", l: "┌", m: "└", n: "┼", q: "─", t: "├", u: "┤", v: "┴", w: "┬", x: "│", a: "▒", "`": "◆", "~": "·" };
const WIDE = /[\u1100-\u115f\u2e80-\u303e\u3041-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff01-\uff60\uffe0-\uffe6\u{20000}-\u{3fffd}\p{Emoji_Presentation}]/u;
const JOINED = /[\p{Mn}\p{Me}\p{Cf}]/u;
const MAX_SEQUENCE = 256;
const MAX_CELL_TEXT = 16;

const within = (value, low, high) => Math.max(low, Math.min(high, value));

export class Screen {
  // `reply` gets what the terminal answers to a program's questions.
  constructor(height, width, reply = () => {}) {
    Object.assign(this, { height, width, reply, state: "text", sequence: "" });
    this.scrolledOut = []; // whoever shows these lines takes them away
    this.reset();
  }

  reset() {
    Object.assign(this, { x: 0, y: 0, top: 0, bottom: this.height - 1, style: PLAIN, saved: null, main: null, last: " " });
    Object.assign(this, { wraps: true, inserts: false, drawsLines: false, showsCursor: true, applicationKeys: false, bracketsPaste: false });
    this.lines = this.blankLines(this.height);
  }

  resize(height, width) {
    const fit = (lines, y, keep) => {
      const cut = lines.splice(0, Math.max(0, y + 1 - height));
      if (keep) this.keep(cut);
      const rest = Array.from({ length: height }, (_, row) => Array.from({ length: width }, (_, x) => lines[row]?.[x] ?? { text: " ", style: PLAIN }));
      return [rest, y - cut.length];
    };
    if (this.main) [this.main.lines, this.main.y] = fit(this.main.lines, this.main.y, true);
    [this.lines, this.y] = fit(this.lines, this.y, !this.main);
    Object.assign(this, { height, width, top: 0, bottom: height - 1, x: Math.min(this.x, width - 1) });
  }

  write(text) {
    for (const character of text) {
      if (character === "\x1b") Object.assign(this, { state: "escape", sequence: "" });
      else if (character === "\x18" || character === "\x1a") this.state = "text";
      else if (this.state === "string") this.state = character === "\x07" ? "text" : "string";
      else if (character < " " || (character >= "\x7f" && character <= "\x9f")) this.control(character);
      else if (this.state === "text") this.print(character);
      else if (character < (this.state === "escape" ? "0" : "@")) this.sequence = (this.sequence + character).slice(0, MAX_SEQUENCE);
      else if (this.state === "escape") this.escape(this.sequence + character);
      else this.command(character);
    }
  }

  // The cursor stands beyond the last column while the next character is to begin a new line.
  print(character) {
    const ascii = character < "\x7f";
    if (!ascii && JOINED.test(character)) {
      const line = this.lines[this.y];
      const at = this.x - (line[this.x - 1]?.text === "" ? 2 : 1);
      if (line[at]?.text.length < MAX_CELL_TEXT) line[at] = { ...line[at], text: line[at].text + character };
      return;
    }
    const cells = [{ text: (this.drawsLines && LINES[character]) || character, style: this.style }];
    if (!ascii && WIDE.test(character)) cells.push({ text: "", style: this.style });
    if (this.x + cells.length > this.width) {
      this.x = this.wraps ? 0 : this.width - cells.length;
      if (this.wraps) this.lineFeed();
    }
    const line = this.lines[this.y];
    if (line[this.x].text === "" && this.x) line[this.x - 1] = this.blanks(1)[0];
    line.splice(this.x, this.inserts ? 0 : cells.length, ...cells);
    line.length = this.width;
    this.x += cells.length;
    if (line[this.x]?.text === "") line[this.x] = this.blanks(1)[0];
    this.last = character;
  }

  control(character) {
    if (character === "\r") this.x = 0;
    else if (character === "\b") this.move(this.y, Math.min(this.x, this.width - 1) - 1);
    else if (character === "\t") this.move(this.y, (this.x | 7) + 1);
    else if ("\n\v\f".includes(character)) this.lineFeed();
  }

  escape(name) {
    this.state = name === "[" ? "command" : ["]", "P", "X", "^", "_"].includes(name) ? "string" : "text";
    if (name === "7") this.save();
    else if (name === "8") this.restore();
    else if (name === "c") this.reset();
    else if (name === "D") this.lineFeed();
    else if (name === "E") this.write("\r\n");
    else if (name === "M" && this.y === this.top) this.scrollDown(this.top, 1);
    else if (name === "M") this.move(this.y - 1, this.x);
    else if (name[0] === "(") this.drawsLines = name === "(0";
  }

  command(name) {
    this.state = "text";
    const [, prefix, given] = /^(\??)([\d;:]*)$/.exec(this.sequence) ?? [];
    if (given === undefined) return;
    const numbers = given.split(";").map((each) => parseInt(each, 10) || 0);
    if (prefix) {
      if (name === "h" || name === "l") for (const mode of numbers) this.setMode(mode, name === "h");
      return;
    }
    const [first, second] = numbers;
    const count = within(first, 1, Math.max(this.width, this.height));
    const { y, top, bottom, width, height } = this;
    const x = Math.min(this.x, width - 1);
    const line = this.lines[y];
    const up = Math.max(y - count, y >= top ? top : 0);
    const down = Math.min(y + count, y <= bottom ? bottom : height);
    switch (name) {
      case "A": return this.move(up, x);
      case "B": case "e": return this.move(down, x);
      case "C": case "a": return this.move(y, x + count);
      case "D": return this.move(y, x - count);
      case "E": return this.move(down, 0);
      case "F": return this.move(up, 0);
      case "G": case "`": return this.move(y, count - 1);
      case "H": case "f": return this.move(count - 1, (second || 1) - 1);
      case "d": return this.move(count - 1, x);
      case "Z": return this.move(y, (Math.ceil(x / 8) - count) * 8);
      case "J": return this.eraseScreen(first);
      case "K": return this.eraseLine(first);
      case "X": return this.erase(x, x + count);
      case "@": this.lines[y] = [...line.slice(0, x), ...this.blanks(count), ...line.slice(x)].slice(0, width); return;
      case "P": this.lines[y] = [...line.slice(0, x), ...line.slice(x + count), ...this.blanks(count)].slice(0, width); return;
      case "L": if (y >= top && y <= bottom) this.scrollDown(y, count); return;
      case "M": if (y >= top && y <= bottom) this.scrollUp(y, count); return;
      case "S": this.scrollUp(top, count); return;
      case "T": return this.scrollDown(top, count);
      case "b": return this.write(this.last.repeat(count));
      case "m": return this.setStyle(given);
      case "h": case "l": if (first === 4) this.inserts = name === "h"; return;
      case "r": return this.setRegion(count - 1, Math.min(second || height, height) - 1);
      case "s": return this.save();
      case "u": return this.restore();
      case "c": return this.reply("\x1b[?1;2c");
      case "n": if (first === 6) this.reply(`\x1b[${y + 1};${x + 1}R`);
    }
  }

  setMode(mode, on) {
    if (mode === 1) this.applicationKeys = on;
    else if (mode === 7) this.wraps = on;
    else if (mode === 25) this.showsCursor = on;
    else if (mode === 2004) this.bracketsPaste = on;
    else if (![47, 1047, 1049].includes(mode)) return;
    else if (on && !this.main) {
      this.main = { lines: this.lines, x: this.x, y: this.y };
      this.lines = this.blankLines(this.height);
    } else if (!on && this.main) {
      this.lines = this.main.lines;
      this.move(this.main.y, this.main.x);
      this.main = null;
    }
  }

  setStyle(given) {
    const parts = given.split(";");
    while (parts.length) {
      const [code, ...details] = parts.shift().split(":").map(Number);
      let change = SWITCHES[code === 4 && details[0] === 0 ? 24 : code];
      if (code === 38 || code === 48 || code === 58) {
        const [kind, ...values] = details.length ? details : parts.splice(0, parts[0] === "2" ? 4 : 2).map(Number);
        const bytes = values.slice(-3).map((value) => Math.min(value, 255));
        const color = kind === 2 ? `#${bytes.map((byte) => byte.toString(16).padStart(2, "0")).join("")}` : (bytes[0] ?? null);
        change = { 38: { color }, 48: { background: color } }[code];
      } else if (code % 10 < 8) {
        const color = (code % 10) + (code >= 90 ? 8 : 0);
        change ??= { 3: { color }, 9: { color }, 4: { background: color }, 10: { background: color } }[Math.floor(code / 10)];
      }
      this.style = code === 0 ? PLAIN : { ...this.style, ...change };
    }
  }

  setRegion(top, bottom) {
    if (top < bottom) Object.assign(this, { top, bottom, x: 0, y: 0 });
  }

  move(y, x) {
    this.y = within(y, 0, this.height - 1);
    this.x = within(x, 0, this.width - 1);
  }

  save() {
    this.saved = { x: this.x, y: this.y, style: this.style };
  }

  restore() {
    const { x, y, style } = this.saved ?? { x: 0, y: 0, style: PLAIN };
    this.move(y, x);
    this.style = style;
  }

  lineFeed() {
    if (this.y !== this.bottom) return this.move(this.y + 1, this.x);
    const gone = this.scrollUp(this.top, 1);
    if (!this.main && this.top === 0) this.keep(gone);
    this.move(this.y, this.x);
  }

  keep(lines) {
    this.scrolledOut.push(...lines);
    if (this.scrolledOut.length > 2 * SCROLLBACK) this.scrolledOut = this.scrolledOut.slice(-SCROLLBACK);
  }

  scrollUp(from, count) {
    const gone = this.lines.splice(from, Math.min(count, this.bottom + 1 - from));
    this.lines.splice(this.bottom + 1 - gone.length, 0, ...this.blankLines(gone.length));
    return gone;
  }

  scrollDown(from, count) {
    const moved = Math.min(count, this.bottom + 1 - from);
    this.lines.splice(this.bottom + 1 - moved, moved);
    this.lines.splice(from, 0, ...this.blankLines(moved));
  }

  // `part` is 0 for what follows the cursor, 1 for what comes before it, and 2 for all.
  eraseScreen(part) {
    if (part > 2) return;
    this.eraseLine(part);
    this.lines = this.lines.map((line, y) => ((y > this.y && part !== 1) || (y < this.y && part !== 0) ? this.blanks(this.width) : line));
  }

  eraseLine(part) {
    this.erase(part === 0 ? this.x : 0, part === 1 ? this.x + 1 : this.width);
  }

  erase(from, to) {
    this.lines[this.y].fill(this.blanks(1)[0], from, to);
  }

  blanks(count) {
    const { background } = this.style;
    return Array(count).fill({ text: " ", style: background === null ? PLAIN : { ...PLAIN, background } });
  }

  blankLines(count) {
    return Array.from({ length: count }, () => this.blanks(this.width));
  }
}
