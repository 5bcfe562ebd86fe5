// A shell in a container, by xterm.js over the exec protocol.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal as Xterm } from "@xterm/xterm";
import { Play, RotateCw, Wrench } from "lucide-preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

import type { ActionProps } from "../../actions/Delete";
import { closeSocket, objectPath, openSocket, parseStatus } from "../../api/http";
import { can, forbidden } from "../../api/permissions";
import type { Pod, Target } from "../../api/types";
import { patch } from "../../api/writes";
import { Badge, Empty, Icon, Notice, Toggle, Unavailable } from "../../components/basics";
import { Field, Select } from "../../components/fields";
import { FormDialog, openDialog } from "../../components/overlays";
import { printable } from "../../lib/format";
import { parameter, setParameters } from "../../lib/router";
import { stored } from "../../lib/storage";
import { colour } from "../../lib/theme";
import { statusesOf } from "./Containers";

const SHELL = ["sh", "-c", "export TERM=xterm-256color; command -v bash >/dev/null && exec bash; exec sh"];
const [STDIN, STDOUT, STDERR, STATUS, RESIZE] = [0, 1, 2, 3, 4];
const CHUNK_BYTES = 16_384;
const screenReader = stored("screen-reader");

interface Ending {
  failed: boolean;
  message: string;
}

/** Returns the function that hangs up. */
function connect(
  terminal: Xterm,
  target: Target,
  container: string,
  onOpen: () => void,
  onEnd: (ending: Ending) => void,
): () => void {
  const query = new URLSearchParams({ container, stdin: "true", stdout: "true", tty: "true" });
  for (const word of SHELL) query.append("command", word);
  const socket = openSocket(`${objectPath(target, "exec")}?${query.toString()}`, "v5.channel.k8s.io");
  const early: Uint8Array<ArrayBuffer>[] = [];
  const send = (channel: number, text: string) => {
    const data = new TextEncoder().encode(text);
    for (let start = 0; start < data.length; start += CHUNK_BYTES) {
      const message = Uint8Array.from([channel, ...data.subarray(start, start + CHUNK_BYTES)]);
      if (socket.readyState === WebSocket.OPEN) socket.send(message);
      else if (socket.readyState === WebSocket.CONNECTING) early.push(message);
    }
  };
  const resize = () => send(RESIZE, JSON.stringify({ Width: terminal.cols, Height: terminal.rows }));
  const listeners = [terminal.onData((text) => send(STDIN, text)), terminal.onResize(resize)];
  let ending = { failed: true, message: "The connection was interrupted, which ends the shell." };
  resize();
  socket.onopen = () => {
    for (const message of early.splice(0)) socket.send(message);
    onOpen();
  };
  socket.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => {
    const bytes = new Uint8Array(data);
    if (bytes[0] === STDOUT || bytes[0] === STDERR) terminal.write(bytes.subarray(1));
    if (bytes[0] !== STATUS || bytes.length === 1) return;
    const { status, reason, message = "" } = parseStatus(new TextDecoder().decode(bytes.subarray(1)));
    ending =
      status === "Success" || reason === "NonZeroExitCode"
        ? { failed: false, message: "The shell has exited." }
        : { failed: true, message };
  };
  socket.onclose = () => onEnd(ending);
  return () => {
    for (const listener of listeners) listener.dispose();
    closeSocket(socket);
  };
}

function Session({
  target,
  container,
  onChange,
}: {
  target: Target;
  container: string;
  onChange: (state: "open" | Ending) => void;
}) {
  const element = useRef<HTMLDivElement>(null);
  const current = useRef<Xterm | undefined>(undefined);
  useLayoutEffect(() => {
    if (!element.current) return;
    const theme = { background: colour("console"), foreground: colour("console-text") };
    const terminal = new Xterm({
      theme,
      fontFamily: colour("mono"),
      fontSize: 13,
      lineHeight: 1.2,
      scrollback: 5000,
      minimumContrastRatio: 4.5,
    });
    const fit = new FitAddon();
    terminal.loadAddon(fit);
    terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));
    terminal.open(element.current);
    fit.fit();
    terminal.focus();
    current.current = terminal;
    const observer = new ResizeObserver(() => fit.fit());
    observer.observe(element.current);
    const hangUp = connect(terminal, target, container, () => onChange("open"), onChange);
    return () => {
      observer.disconnect();
      hangUp();
      terminal.dispose();
    };
  }, []);
  useLayoutEffect(() => {
    if (current.current) current.current.options.screenReaderMode = screenReader.value === "on";
  }, [screenReader.value]);
  return (
    <div class="console" role="group" aria-label="Terminal">
      <div ref={element} />
    </div>
  );
}

function DebugDialog({ target, container }: { target: Target; container: string }) {
  const [image, setImage] = useState("busybox");
  const submit = async () => {
    const name = `debugger-${Math.random().toString(36).slice(2, 7)}`;
    const debug = {
      name,
      image: image.trim(),
      command: ["sh"],
      stdin: true,
      tty: true,
      targetContainerName: container,
    };
    await patch(
      target,
      "strategic",
      { spec: { ephemeralContainers: [debug] } },
      { subresource: "ephemeralcontainers" },
    );
    setParameters({ container: name });
    return `Added the container ${name}.`;
  };
  return (
    <FormDialog title="Add a debug container" confirm="Add" onSubmit={submit}>
      <p>
        It shares the pod's network and the processes of <strong>{container}</strong>, and stays until the pod is
        deleted.
      </p>
      <Field label="Image" hint="It must contain sh." required value={image} onInput={setImage} />
    </FormDialog>
  );
}

export function Terminal({ target, object }: ActionProps) {
  const pod = object as Pod;
  const statuses = statusesOf(pod.status);
  const main =
    pod.metadata.annotations?.["kubectl.kubernetes.io/default-container"] ?? pod.spec.containers[0]?.name ?? "";
  const container = parameter("container") || main;
  const [attempt, setAttempt] = useState(0);
  const key = `${container}/${attempt}`;
  const [reported, setReported] = useState<{ key: string; state: "open" | Ending } | undefined>(undefined);
  const state = reported?.key === key ? reported.state : undefined;
  const ending = state === "open" ? undefined : state;
  const status = statuses.find(({ name }) => name === container)?.state;
  const mayExec = can("create", target, "exec") && can("get", target, "exec");
  const mayDebug = can("patch", target, "ephemeralcontainers");
  if (!mayExec)
    return (
      <div class="card">
        <Unavailable error={mayExec === false ? forbidden("run commands in", target) : undefined} />
      </div>
    );

  const names = [
    ...new Set([container, ...statuses.filter(({ state }) => state?.running).map(({ name }) => name)]),
  ].sort();
  const hasNoShell = /executable file not found|no such file/i.test(ending?.message ?? "");
  const isShown = state !== undefined || status?.running !== undefined;
  return (
    <div class="panel">
      <div class="toolbar">
        <Select
          bare
          label="Container"
          value={container}
          options={names}
          onChange={(name) => setParameters({ container: name })}
        />
        {state === "open" && <Badge tone="good">Connected</Badge>}
        <span class="muted grow optional">{state === "open" && "Shift+Tab leaves the terminal."}</span>
        <Toggle
          label="Screen reader"
          checked={screenReader.value === "on"}
          onChange={(on) => (screenReader.value = on ? "on" : "")}
        />
        {ending && (
          <button type="button" onClick={() => setAttempt(attempt + 1)}>
            <Icon of={RotateCw} size={15} />
            Reconnect
          </button>
        )}
        {mayDebug && pod.status?.phase === "Running" && (
          <button type="button" onClick={() => openDialog(<DebugDialog target={target} container={main} />)}>
            <Icon of={Wrench} size={15} />
            Debug container
          </button>
        )}
      </div>
      {ending && (
        <Notice tone={ending.failed ? "warn" : "idle"}>
          {hasNoShell
            ? `This image has no shell.${mayDebug ? " Add a debug container to get one beside it." : ""}`
            : printable(ending.message)}
        </Notice>
      )}
      {isShown ? (
        <Session
          key={key}
          target={target}
          container={container}
          onChange={(next) => setReported({ key, state: next })}
        />
      ) : (
        <Empty icon={Play} title="The container is not running">
          <p>{status?.waiting?.reason && `${printable(status.waiting.reason)}. `}The terminal opens when it runs.</p>
        </Empty>
      )}
    </div>
  );
}
