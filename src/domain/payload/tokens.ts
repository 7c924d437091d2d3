/** Walks JSON as text, for values that `JSON.parse` would round. */

/** The parentheses are for `-nan(ind)`. */
const SCALAR = /[\w+.()-]+/y

export function depthChange(character: string): number {
  if (character === '{' || character === '[') return 1
  return character === '}' || character === ']' ? -1 : 0
}

/** Returns the end of the string, number, literal or single other character that starts at `at`. */
export function tokenEnd(text: string, at: number): number {
  if (text[at] !== '"') {
    SCALAR.lastIndex = at
    return SCALAR.test(text) ? SCALAR.lastIndex : at + 1
  }
  let end = at + 1
  while (end < text.length && text[end] !== '"') end += text[end] === '\\' ? 2 : 1
  return end + 1
}
