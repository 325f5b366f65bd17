// A shell in a task, over GET /shoal/terminal. cluster/protocol/frames.py describes the frames and their credit.

import { token } from "./api.js";

const [DATA, STDERR, CREDIT, OPEN, CLOSE, RESIZE, EXIT] = [1, 2, 4, 5, 6, 7, 9];
const HEADER = 9;
const MAX_PAYLOAD = 128 << 10;
const WINDOW = 1 << 20;

const numberOf = (bytes, at = 0) => new DataView(bytes.buffer, bytes.byteOffset).getUint32(at);
const bytesOf = (number) => Uint8Array.of(number >>> 24, number >>> 16, number >>> 8, number);

function joined(first, second) {
  const both = new Uint8Array(first.length + second.length);
  both.set(first);
  both.set(second, first.length);
  return both;
}

export class Shell {
  // `events` has opened(task, node), output(text), and ended(why), which is called once.
  constructor(target, events) {
    Object.assign(this, { events, open: false, credit: WINDOW, consumed: 0, received: new Uint8Array(), unsent: new Uint8Array() });
    this.decoder = new TextDecoder();
    const address = `${location.origin.replace("http", "ws")}/shoal/terminal?${new URLSearchParams({ target })}`;
    this.socket = new WebSocket(address, ["shoal.terminal", token()].filter(Boolean));
    this.socket.binaryType = "arraybuffer";
    this.socket.onmessage = ({ data }) => (typeof data === "string" ? this.begin(JSON.parse(data)) : this.receive(new Uint8Array(data)));
    this.socket.onclose = () => this.end(this.open ? "The connection was lost." : "The engine does not answer, or has refused the connection.");
  }

  write(text) {
    this.unsent = joined(this.unsent, new TextEncoder().encode(text));
    while (this.open && this.credit && this.unsent.length) {
      const size = Math.min(this.unsent.length, this.credit, MAX_PAYLOAD);
      this.send(DATA, this.unsent.subarray(0, size));
      this.unsent = this.unsent.subarray(size);
      this.credit -= size;
    }
  }

  resize(height, width) {
    this.send(RESIZE, bytesOf((height << 16) | width));
  }

  // The node ends what still runs in the shell.
  close() {
    this.open = false;
    this.socket.onmessage = this.socket.onclose = null;
    this.socket.close();
  }

  begin(answer) {
    if (answer.Error) return this.end(answer.Error);
    this.open = true;
    this.send(OPEN, []);
    this.events.opened(answer.Task, answer.Node);
    this.write("");
  }

  end(why) {
    this.close();
    this.events.ended(why);
  }

  send(kind, payload) {
    if (this.open) this.socket.send(joined([kind, ...bytesOf(0), ...bytesOf(payload.length)], payload));
  }

  receive(bytes) {
    let data = joined(this.received, bytes);
    while (this.open && data.length >= HEADER && data.length >= HEADER + numberOf(data, 5)) {
      const end = HEADER + numberOf(data, 5);
      this.take(data[0], data.subarray(HEADER, end));
      data = data.subarray(end);
    }
    this.received = data;
  }

  take(kind, payload) {
    if (kind === DATA || kind === STDERR) {
      this.events.output(this.decoder.decode(payload, { stream: true }));
      this.consumed += payload.length;
      if (this.consumed < WINDOW / 4) return;
      this.send(CREDIT, bytesOf(this.consumed));
      this.consumed = 0;
    } else if (kind === CREDIT) {
      this.credit += numberOf(payload);
      this.write("");
    } else if (kind === EXIT) this.end(`The shell has ended with exit code ${numberOf(payload)}.`);
    else if (kind === CLOSE) this.end(new TextDecoder().decode(payload));
  }
}
