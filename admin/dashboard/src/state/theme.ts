// The colour theme, which follows the system until the user chooses one.
import { Store } from "./store";

type Theme = "light" | "dark";

const KEY = "ashlar-theme";
const systemIsDark = matchMedia("(prefers-color-scheme: dark)");

function preferred(): Theme {
  const chosen = localStorage.getItem(KEY);
  if (chosen === "light" || chosen === "dark") return chosen;
  return systemIsDark.matches ? "dark" : "light";
}

export const theme = new Store(preferred());
theme.subscribe((value) => (document.documentElement.dataset.theme = value));
systemIsDark.addEventListener("change", () => theme.set(preferred()));

export function chooseTheme(value: Theme) {
  localStorage.setItem(KEY, value);
  theme.set(value);
}
