// Light or dark: the system's choice, unless the user has made another.

import { computed, effect, signal } from "@preact/signals";

import { stored } from "./storage";

const query = matchMedia("(prefers-color-scheme: dark)");
const systemIsDark = signal(query.matches);
const chosen = stored("theme");

export const dark = computed(() => (chosen.value ? chosen.value === "dark" : systemIsDark.value));

export function toggleTheme(): void {
  const wanted = !dark.value;
  chosen.value = wanted === systemIsDark.value ? "" : wanted ? "dark" : "light";
}

export function startTheme(): void {
  query.addEventListener("change", ({ matches }) => (systemIsDark.value = matches));
  effect(() => {
    document.documentElement.dataset.theme = dark.value ? "dark" : "light";
  });
}

/** A colour of the style sheet, for what is drawn on a canvas. */
export function colour(name: string): string {
  return getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();
}
