// The entry point: logs in, and starts what runs for as long as the page is open.

import { render } from "preact";

import { keepDiscovering } from "./api/discovery";
import { ApiError, loggedOut } from "./api/http";
import { watchMasters } from "./api/masters";
import { linkCode, logIn } from "./api/session";
import { startKeys } from "./lib/keys";
import { startRouter } from "./lib/router";
import { startTheme } from "./lib/theme";
import { sleep, startClock } from "./lib/time";
import { App } from "./shell/App";
import "./styles/index.css";

async function start(root: Element): Promise<void> {
  for (;;) {
    try {
      await logIn();
      break;
    } catch (error) {
      render(<App error={ApiError.from(error)} />, root);
      if (loggedOut.value) break;
      await sleep(2000);
    }
  }
  render(<App />, root);
  const { signal } = new AbortController();
  keepDiscovering(signal);
  watchMasters(signal);
}

startTheme();
startRouter();
startKeys();
startClock();
addEventListener("hashchange", () => linkCode() !== null && location.reload());
// Another tab has logged in.
addEventListener("storage", ({ key }) => key === "kontiki.secret" && loggedOut.value && location.reload());

const root = document.getElementById("app");
if (root) {
  root.replaceChildren();
  render(<App />, root);
  void start(root);
}
