/**
 * A node reaches its data through pinned paths such as `/proc/self/fd/20`: see `PinnedDirectory`. They mean nothing to an
 * operator or to another process, so errors and the log show the ordinary paths instead.
 */

/** An entry stays after its directory is closed, because an error may be reported later than that. */
const ORDINARY_PATHS = new Map<string, string>()

export function registerPinnedPath(pinned: string, path: string): void {
  ORDINARY_PATHS.set(pinned, ordinaryPaths(path))
}

/** Replaces the pinned paths in a text. */
export function ordinaryPaths(text: string): string {
  return replacePinned(text, (path) => path)
}

/** Replaces the pinned paths in the strings of a JSON text. */
export function ordinaryPathsInJson(json: string): string {
  return replacePinned(json, (path) => JSON.stringify(path).slice(1, -1))
}

/** Replaces the pinned paths in an error and its causes, and returns the error. */
export function withOrdinaryPaths<Thrown>(error: Thrown): Thrown {
  const seen = new Set<Error>()
  for (let each: unknown = error; each instanceof Error && !seen.has(each); each = each.cause) {
    seen.add(each)
    for (const field of ['message', 'stack', 'path', 'dest']) {
      const text: unknown = Reflect.get(each, field)
      if (typeof text === 'string') Reflect.set(each, field, ordinaryPaths(text))
    }
  }
  return error
}

function replacePinned(text: string, encode: (path: string) => string): string {
  return text.replace(/\/proc\/self\/fd\/\d+/g, (pinned) => encode(ORDINARY_PATHS.get(pinned) ?? pinned))
}
