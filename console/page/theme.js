// Light or dark: the system's choice, until the user makes one.

const root = document.documentElement;
const STORED = 'quorate-theme';

export function restoreTheme() {
  try {
    root.dataset.theme = localStorage.getItem(STORED) ?? '';
  } catch {
    // Storage is disabled; the choice then lasts as long as the page.
  }
}

export function toggleTheme() {
  const system = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
  root.dataset.theme = (root.dataset.theme || system) === 'dark' ? 'light' : 'dark';
  try {
    localStorage.setItem(STORED, root.dataset.theme);
  } catch {
    // As above.
  }
}
