import { Store } from '../store.ts'

const KEY = 'flockmq.theme'
const prefersDark = matchMedia('(prefers-color-scheme: dark)')

/** The theme in effect. A canvas must be drawn again when it changes. */
export const theme = new Store<'light' | 'dark'>('light')

prefersDark.addEventListener('change', applyTheme)

/** Applies the user's choice, or else the system's theme. */
export function applyTheme(): void {
  const chosen = localStorage.getItem(KEY)
  const name = (chosen === null ? prefersDark.matches : chosen === 'dark') ? 'dark' : 'light'
  document.documentElement.dataset.theme = name
  theme.set(name)
}

/** Switches between light and dark. After a switch back to the system's theme, the console follows the system again. */
export function toggleTheme(): void {
  const toDark = theme.value === 'light'
  if (toDark === prefersDark.matches) localStorage.removeItem(KEY)
  else localStorage.setItem(KEY, toDark ? 'dark' : 'light')
  applyTheme()
}
