/** Compares and merges the drafts of forms, which are JSON values. A list counts as one value. */

type Fields = Readonly<Record<string, unknown>>

/** A field that another user has changed. */
export interface Change {
  /** Such as `limits.connectionsMax`. */
  path: string
  theirs: unknown
  /** True if the form has a third value, which would replace theirs. */
  isDisputed: boolean
}

function isFields(value: unknown): value is Fields {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

function keysOf(...all: Fields[]): string[] {
  return [...new Set(all.flatMap(Object.keys))]
}

/** Ignores the order of fields. */
export function isSame(a: unknown, b: unknown): boolean {
  if (isFields(a) && isFields(b)) return keysOf(a, b).every((key) => isSame(a[key], b[key]))
  if (Array.isArray(a) && Array.isArray(b)) return a.length === b.length && a.every((item, i) => isSame(item, b[i]))
  return a === b
}

/** Applies the changes from `base` to `mine` to `theirs`. */
export function merge<Draft>(base: Draft, mine: Draft, theirs: Draft): { merged: Draft; changes: Change[] } {
  const changes: Change[] = []
  const mergeAt = (path: string[], base: unknown, mine: unknown, theirs: unknown): unknown => {
    if (isSame(base, theirs)) return mine
    if (isFields(base) && isFields(mine) && isFields(theirs)) {
      const fields = keysOf(mine, theirs, base).map((key) => [
        key,
        mergeAt([...path, key], base[key], mine[key], theirs[key]),
      ])
      return Object.fromEntries(fields.filter(([, value]) => value !== undefined))
    }
    const isKept = isSame(base, mine)
    changes.push({ path: path.join('.'), theirs, isDisputed: !isKept && !isSame(mine, theirs) })
    return isKept ? theirs : mine
  }
  return { merged: mergeAt([], base, mine, theirs) as Draft, changes }
}
