import type { CST } from 'yaml'
import { RAISE_HEAP } from './heap-limits.ts'
import { yaml } from './libraries.ts'

/** The parser's later stages recurse once per level. */
const DEPTH_MAX = 100
/** Resolving an alias searches all anchors and aliases before it. */
const ANCHORS_MAX = 10_000
/** A longer token counts by its length, because the library splits it at lines and quotes. */
const LONG_TOKEN = 1_024
const SYNTAX_ERRORS_MAX = 1_000

/** A YAML text that exceeds a limit. The message does not quote the text. */
export class YamlLimitError extends Error {
  readonly offset: number

  constructor(message: string, offset: number) {
    super(message)
    this.offset = offset
  }
}

/** Parses YAML into syntax trees, like `Parser.parse`. Throws {@link YamlLimitError} before the trees grow too large. */
export function* parseWithinLimits(
  text: string,
  tokensMax: number,
  onNewLine: (offset: number) => void,
): Generator<CST.Token> {
  const parser = new (yaml().Parser)(onNewLine)
  const exceeded = (message: string) => new YamlLimitError(message, parser.offset)
  let tokens = 0
  let anchors = 0
  let errors = 0
  onNewLine(0)
  for (const lexeme of new (yaml().Lexer)().lex(text)) {
    if ((tokens += weightOf(lexeme)) > tokensMax) throw exceeded(`more than ${tokensMax} tokens; ${RAISE_HEAP}`)
    if (/^[&*]/.test(lexeme) && ++anchors > ANCHORS_MAX) throw exceeded(`more than ${ANCHORS_MAX} anchors and aliases`)
    for (const token of parser.next(lexeme)) {
      yield token
      if (token.type === 'error' && ++errors === SYNTAX_ERRORS_MAX) return
    }
    if (parser.stack.length > DEPTH_MAX) throw exceeded(`values are nested more than ${DEPTH_MAX} deep`)
  }
  yield* parser.end()
}

/** Returns how many ordinary tokens take as much memory as this one. */
function weightOf(lexeme: string): number {
  if (lexeme === yaml().CST.SCALAR) return 0
  if (lexeme.startsWith('"')) {
    // The library builds such a string one character at a time, and each escape may become an error.
    let escapes = 0
    for (let at = lexeme.indexOf('\\'); at >= 0; at = lexeme.indexOf('\\', at + 2)) escapes++
    return 1 + lexeme.length / 16 + escapes
  }
  return (/^\s/.test(lexeme) ? 0.25 : 1) + (lexeme.length > LONG_TOKEN ? lexeme.length / 16 : 0)
}
