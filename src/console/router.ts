/** Routes are in the URL's fragment, as in `#/clients/pump-7?tenant=acme`, so they work under any proxy sub-path. */
import { Store, useStore } from './store.ts'

export interface Route {
  /** The decoded path segments. The first one names the screen. */
  path: readonly string[]
  query: Readonly<Record<string, string | undefined>>
}

/** Query parameters. An empty, null or undefined value is left out of the URL. */
type Query = Readonly<Record<string, string | number | null | undefined>>

export const route = new Store(parse(location.hash))
/** Set by a page with a form. It decides whether another page opens, by calling `leave` now, later or never. */
export const leaveGuard = new Store<((leave: () => void) => void) | null>(null)
let shownHash = location.hash
addEventListener('hashchange', follow)

/** Shows the view in the URL. Until the guard of the current page agrees, the URL is that page's again. */
function follow(): void {
  const { hash } = location
  if (hash === shownHash) return
  const pageOf = ({ path, query }: Route) => JSON.stringify([path, query.tenant, 'new' in query])
  if (leaveGuard.value === null || pageOf(parse(hash)) === pageOf(route.value)) return show(hash)
  history.replaceState(null, '', shownHash)
  leaveGuard.value(() => show(hash))
}

function show(hash: string): void {
  if (hash !== location.hash) history.replaceState(null, '', hash || '#')
  shownHash = location.hash
  route.set(parse(shownHash))
}

function parse(hash: string): Route {
  const [, path = '', search = ''] = /^#?\/?([^?]*)\??(.*)$/s.exec(hash)!
  return {
    path: path === '' ? [] : path.split('/').map(decode),
    query: Object.fromEntries(new URLSearchParams(search)),
  }
}

function decode(segment: string): string {
  try {
    return decodeURIComponent(segment)
  } catch {
    // A mistyped URL may have a `%` that starts no escape sequence.
    return segment
  }
}

export function useRoute(): Route {
  return useStore(route)
}

/**
 * Returns the URL of a page of the web console. The URL keeps the currently selected tenant, unless `query` names a
 * `tenant`.
 */
export function href(path: readonly string[], query: Query = {}): string {
  const search = new URLSearchParams()
  for (const [name, value] of Object.entries({ tenant: route.value.query.tenant, ...query })) {
    if (value !== undefined && value !== null && value !== '') search.set(name, String(value))
  }
  return `#/${path.map(encodeURIComponent).join('/')}${search.size === 0 ? '' : `?${search}`}`
}

/** Opens a view and adds it to the browser's history. */
export function navigate(path: readonly string[], query: Query = {}): void {
  location.hash = href(path, query)
  follow()
}

/** Changes some query parameters of the current view, without a new history entry. */
export function setQuery(changes: Query): void {
  show(href(route.value.path, { ...route.value.query, ...changes }))
}

/**
 * A hook that keeps a piece of UI state in a URL query parameter. `fallback` is the default value, which is left out of
 * the URL.
 */
export function useQueryParam(name: string, fallback = ''): [string, (value: string) => void] {
  const value = useRoute().query[name] ?? fallback
  return [value, (next) => setQuery({ [name]: next === fallback ? null : next })]
}
