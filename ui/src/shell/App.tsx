// The frame of the page, and the view that the URL names.

import { KeyRound, Search } from "lucide-preact";
import { useErrorBoundary, useLayoutEffect, useRef, useState } from "preact/hooks";

import { discover, discoveryError, resourceById, resources } from "../api/discovery";
import { ApiError, loggedOut } from "../api/http";
import { useUsage } from "../api/metrics";
import { allowed } from "../api/permissions";
import { loadUsername, loginError, session } from "../api/session";
import { Empty, Loading, type Parent, Unavailable } from "../components/basics";
import { lazy } from "../components/lazy";
import { Overlays } from "../components/overlays";
import { capitalize, printable } from "../lib/format";
import { useLoad, useTitle } from "../lib/hooks";
import { href, namespace, path, segments, setParameters } from "../lib/router";
import { Kinds } from "../views/Kinds";
import { List } from "../views/List";
import { ObjectPage } from "../views/object/ObjectPage";
import { Overview } from "../views/overview/Overview";
import { Sidebar } from "./Sidebar";
import { Outage, TopBar } from "./TopBar";

const Create = lazy(async () => (await import("../views/Create")).Create);
const BACKGROUND_USAGE_SECONDS = 15;

function NotFound({ what }: { what: string }) {
  useTitle("Not found");
  return (
    <div class="page">
      <h1>Not found</h1>
      <div class="panel">
        <Empty icon={Search} title={what}>
          <a href={href("/resources")}>Show all kinds</a>
        </Empty>
      </div>
    </div>
  );
}

/** Its CRD may be newer than the last discovery. */
function UnknownKind({ type }: { type: string }) {
  const checked = useLoad(type, () => discover().then(() => true), 3000);
  return checked.value ? (
    <NotFound what={`The cluster serves no ${printable(type)}`} />
  ) : (
    <Unavailable error={checked.error} />
  );
}

function View() {
  const [section, type, scope, name, tab = "", ...rest] = segments() ?? ["malformed"];
  if (!section) return <Overview />;
  if (!resources.value) return <Unavailable error={discoveryError.value} />;
  if (section === "create" && !type) return <Create />;
  if (section !== "resources" || rest.length > 0 || (scope && !name)) return <NotFound what="There is no such page" />;
  if (!type) return <Kinds />;
  const resource = resourceById(type);
  if (!resource) return <UnknownKind type={type} />;
  if (!scope || !name) return <List key={type} resource={resource} />;
  if (resource.namespaced === (scope === "-")) return <NotFound what="There is no such page" />;
  return (
    <ObjectPage
      key={`${type}/${scope}/${name}`}
      target={{ resource, namespace: resource.namespaced ? scope : "", name }}
      tab={tab}
    />
  );
}

/** An object of an unexpected shape breaks its own view, and not the page. */
function Boundary({ children }: Parent) {
  const [error, reset] = useErrorBoundary() as [unknown, () => void];
  useLayoutEffect(() => (error ? reset() : undefined), [path.value]);
  return error ? <Unavailable error={ApiError.from(error)} /> : <>{children}</>;
}

function LoggedOut() {
  useTitle("Log in");
  return (
    <main class="alone">
      <h1 class="hidden">Log in</h1>
      <Empty icon={KeyRound} title="Log in from your terminal">
        {loginError.value && <p role="alert">{printable(capitalize(loginError.value))}</p>}
        <p>
          Open the newest link in the terminal where <code>kontiki ui</code> runs. Each link works once.
        </p>
      </Empty>
    </main>
  );
}

/** A user who may not see all namespaces begins in the one of their kubeconfig. */
async function chooseFirstNamespace(): Promise<void> {
  const resource = resourceById("pods");
  if (resource && !namespace.peek() && !(await allowed("list", { resource })))
    setParameters({ namespace: session.peek()?.namespace ?? "" });
}

/** Keeps the overview's charts filled while other views are shown. */
function BackgroundUsage() {
  useUsage({ of: "nodes" }, BACKGROUND_USAGE_SECONDS);
  return null;
}

function Frame() {
  const [menuOpen, setMenuOpen] = useState(false);
  const main = useRef<HTMLElement>(null);
  useLoad("user", loadUsername);
  useLoad(resources.value && "namespace", chooseFirstNamespace);

  // A new view takes the focus, unless its tabs or the view itself have it.
  const first = useRef(true);
  useLayoutEffect(() => {
    if (!first.current && !main.current?.contains(document.activeElement)) main.current?.focus();
    main.current?.scrollTo(0, 0);
    first.current = false;
  }, [path.value]);

  return (
    <div class="frame" onKeyDown={({ key }) => key === "Escape" && setMenuOpen(false)}>
      <button type="button" class="skip" onClick={() => main.current?.focus()}>
        Skip to the content
      </button>
      <TopBar menuOpen={menuOpen} onMenu={() => setMenuOpen(!menuOpen)} />
      <Sidebar open={menuOpen} onClose={() => setMenuOpen(false)} />
      <main ref={main} tabIndex={-1} onClick={() => setMenuOpen(false)}>
        <Outage />
        <Boundary>
          <View />
        </Boundary>
      </main>
      <Overlays />
      {path.value !== "/" && <BackgroundUsage />}
    </div>
  );
}

export function App({ error }: { error?: ApiError }) {
  if (loggedOut.value) return <LoggedOut />;
  if (session.value) return <Frame />;
  return <main class="alone">{error ? <Unavailable error={error} /> : <Loading />}</main>;
}
