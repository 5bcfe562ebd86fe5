// The list of keyboard shortcuts.

import { Toggle } from "../components/basics";
import { Dialog } from "../components/overlays";
import { characterKeys } from "../lib/keys";
import { ENTRIES } from "./navigation";

const GROUPS: Record<string, string[][]> = {
  Everywhere: [
    ["Go to anything", ":"],
    ["Filter or search", "/"],
    ["Choose a namespace", "n"],
    ["Create", "+"],
    ["Pause live updates", "P"],
    ["Light or dark", "T"],
    ["This list", "?"],
  ],
  "Go to": [
    ["Overview", "g", "o"],
    ["All kinds", "g", "a"],
    ...ENTRIES.flatMap(({ label, key }) => (key ? [[label, "g", key]] : [])),
  ],
  "A row or an object": [
    ["Next, previous row", "j", "k"],
    ["Open", "Enter"],
    ["Leave a field; back to the list", "Esc"],
    ["Summary", "d"],
    ["Pods", "p"],
    ["Logs", "l"],
    ["Terminal of a pod", "s"],
    ["Events", "v"],
    ["YAML", "y"],
    ["History", "h"],
    ["Edit", "e"],
    ["Delete", "Del"],
  ],
  "On an object's page": [
    ["Scale", "s"],
    ["Set image", "i"],
    ["Restart, drain, run now", "r"],
    ["Roll back", "u"],
    ["Expose", "x"],
    ["Cordon, uncordon", "c"],
    ["Review an edit", "Ctrl", "Enter"],
    ["Leave the terminal", "Shift", "Tab"],
  ],
};

export function Help() {
  return (
    <Dialog title="Keyboard shortcuts" variant="wide">
      <div class="content">
        <div class="spread">
          <Toggle
            label="Use single-key shortcuts"
            checked={characterKeys.value !== "off"}
            onChange={(on) => (characterKeys.value = on ? "" : "off")}
          />
          <a href="/assets/licenses.txt" target="_blank" rel="noreferrer">
            Third-party licences
          </a>
        </div>
        <div class="shortcuts">
          {Object.entries(GROUPS).map(([title, shortcuts]) => (
            <div key={title}>
              <h3>{title}</h3>
              <dl>
                {shortcuts.map(([meaning, ...keys]) => (
                  <div key={meaning}>
                    <dt>{meaning}</dt>
                    <dd>
                      {keys.map((key) => (
                        <kbd key={key}>{key}</kbd>
                      ))}
                    </dd>
                  </div>
                ))}
              </dl>
            </div>
          ))}
        </div>
      </div>
    </Dialog>
  );
}
