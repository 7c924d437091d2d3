/** Finds likely slips in the text of an expression: keys that need brackets, and valid syntax with a surprising meaning. */
import { Mistake } from './errors.ts'

const QUOTED = /'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"/gs
const PATH = /\b(?:payload|item|properties)(?:\.find\([^()]*\)|\.\??[^\s.,()[\]{}'"+*%<>=!&|?\\]+|\[[^[\]]*\])+/g
/** A step of a path. The second form is a key such as `PM2.5`. */
const STEP = /\.(\??)([^.[\]()]*\d\.\d+|[^.[\]()]+)/g
const IDENTIFIER = /^(?!(?:in|true|false|null)$)[A-Za-z_]\w*$/

/** Blanks out the string literals, and keeps all offsets. */
function withoutTexts(text: string): string {
  return text.replace(QUOTED, (quoted) => "'".repeat(quoted.length))
}

/** Returns the hint for a mistake at `at`, if that is in a path such as `payload.switch:0`. */
export function bracketHint(text: string, at: number): string | null {
  for (const { 0: path, index: start } of withoutTexts(text).matchAll(PATH)) {
    const first = text.endsWith('has(', start) ? start - 'has('.length : start
    if (at < first || at > start + path.length) continue
    for (const { 1: optional, 2: key = '', index } of path.matchAll(STEP)) {
      if (IDENTIFIER.test(key) || /[-/:]$|[\s']/.test(key)) continue
      const written = /^(?:0|[1-9]\d*)$/.test(key) ? key : `'${key}'`
      return `if ${key} is one key, write ${text.slice(start, start + index)}[${optional}${written}]`
    }
  }
  return null
}

/** Returns the longer keys that the field name at `at` may stand for: `a-1` and `a-1.b` for the `a` of `payload.a-1.b`. */
export function longerKeys(text: string, at: number): string[] {
  const written = /^\w+(?:[-:/.]\w+){1,5}/.exec(text.slice(at))?.[0] ?? ''
  return Array.from(written.matchAll(/\W\w+/g), ({ 0: part, index }) => written.slice(0, index + part.length))
}

const SLIPS: readonly (readonly [RegExp, problem: string, hint: string])[] = [
  [/^\d+(?:[-/]\d+){2,}$/, 'this is a calculation', `text needs its own quotes, in YAML as in "'2026-12-31'"`],
  [/(?<![\w.]|\d[eE][+-])0\d/, 'a number loses its leading zeros', `text needs its own quotes, in YAML as in "'007'"`],
  [/\/\/ *(?:[\d.]+ *(?:$|[-+*/%<>=!])|(?:payload|item)[.[])/m, '// begins a comment', 'divide with floor(a / b)'],
]

/** Returns the first likely slip in a valid expression that begins at `offset` of its field. */
export function findSlip(text: string, offset: number): Mistake | null {
  const code = withoutTexts(text)
  for (const [pattern, problem, hint] of SLIPS) {
    const at = code.search(pattern)
    const isInComment = code.slice(code.lastIndexOf('\n', at) + 1, at).includes('//')
    if (at >= 0 && !isInComment) return new Mistake(problem, offset + at, hint)
  }
  return null
}
