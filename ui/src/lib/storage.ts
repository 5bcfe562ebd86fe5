// Settings that outlive the page.

import { signal, type Signal } from "@preact/signals";

/** A text that is kept in the browser and shared by its tabs. Where storage is blocked, it lasts for this page. */
export function stored(name: string): Signal<string> {
  const key = `kontiki.${name}`;
  const value = signal("");
  try {
    value.value = localStorage.getItem(key) ?? "";
    value.subscribe((text) => (text ? localStorage.setItem(key, text) : localStorage.removeItem(key)));
    addEventListener("storage", (event) => {
      if (event.key === key) value.value = event.newValue ?? "";
    });
  } catch {
    // The signal works without storage.
  }
  return value;
}
