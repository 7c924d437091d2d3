/**
 * The only module that uses the CEL parser and RE2. Each is loaded by the first rule that needs it, so a node without
 * such rules pays nothing.
 */
import { createRequire } from 'node:module'
import type * as Cel from '@marcbachmann/cel-js'
import type * as Re2 from 're2js'
import { errorMessage } from '../base/errors.ts'
import { RULE_LIMITS } from './contract.ts'
import { Mistake } from './errors.ts'

const require = createRequire(import.meta.url)

export type SyntaxNode = Cel.ASTNode

let parser: Cel.Environment | undefined

/** Parses CEL. `offset` is where the text begins in its field. */
export function parseSyntax(text: string, offset: number): SyntaxNode {
  const cel: typeof Cel = require('@marcbachmann/cel-js')
  const { expressionNodes, expressionDepth } = RULE_LIMITS
  parser ??= new cel.Environment({
    enableOptionalTypes: true,
    limits: { maxAstNodes: expressionNodes, maxDepth: expressionDepth },
  })
  try {
    return parser.parse(text).ast
  } catch (error) {
    if (!(error instanceof cel.ParseError)) throw new Mistake(`syntax error: ${errorMessage(error)}`, offset)
    const at = Math.min(error.range?.start ?? 0, text.length)
    if (error.code === 'limit_exceeded') {
      const limits = `the limits are ${expressionNodes} terms and ${expressionDepth} levels`
      throw new Mistake('the expression is too large', offset + at, limits)
    }
    if (at >= text.trimEnd().length) throw new Mistake('the expression is incomplete', offset + at)
    // For a misplaced word, the library names the word's last character.
    const word = error.summary.startsWith('Unexpected character') ? /^\w+/.exec(text.slice(at))?.[0] : undefined
    const summary = word === undefined ? error.summary : `unexpected ${word}`
    throw new Mistake(`syntax error: ${summary}`, offset + at, syntaxHint(text, at))
  }
}

/** Returns the value of a literal. In `b'é'`, the library would keep one byte of each character instead of its UTF-8. */
export function literalValue({ args, input, start, end }: SyntaxNode): unknown {
  if (!(args instanceof Uint8Array)) return args
  const escaped = (text: string) => Buffer.from(text).toString('hex').replace(/../g, '\\x$&')
  return parseSyntax(input.slice(start, end).replace(/\P{ASCII}+/gu, escaped), start).args
}

function syntaxHint(text: string, at: number): string | null {
  const rest = text.slice(at)
  if (rest.startsWith('=')) return 'compare with =='
  if (rest.startsWith(':') && /topic\[[-\d ]*$/.test(text.slice(0, at)))
    return 'a range of levels is a placeholder of its own, as in new/{topic[1:]}'
  if (/^[&>] *\d/.test(rest)) return 'read bits with bits(n, first, count)'
  if (/^(and\b|or\b|&|\|)/i.test(rest)) return 'combine conditions with && and ||'
  if (/^[\w“”‘’]/.test(rest)) return "put text in straight quotes, as in 'too hot: ' + string(payload.temp)"
  return rest.startsWith('$') ? 'write a variable without $, as in payload.temp' : null
}

export interface Pattern {
  instructions: number
  test(text: string): boolean
}

export function compilePattern(source: string, offset: number): Pattern {
  const { patternLength, patternInstructions } = RULE_LIMITS
  if (source.length > patternLength) throw new Mistake(`the pattern is longer than ${patternLength} characters`, offset)
  // RE2 has no limit on its compile time, so the three constructs that make it slow are refused beforehand.
  const escapes: string[] = source.match(/\\x\{|\\./gs) ?? []
  if (escapes.includes('\\p') || escapes.includes('\\P'))
    throw new Mistake('Unicode classes are not available', offset, 'list the characters, as in [a-zà-ÿ]')
  if (/\(\?[a-zA-Z-]*i/.test(source) && (Buffer.byteLength(source) > source.length || escapes.includes('\\x{')))
    throw new Mistake('a pattern that ignores case must be ASCII', offset, 'list both cases, as in [äÄ]')
  if (expandedLength(source) > 20 * patternInstructions) throw patternTooLarge(offset)
  const { RE2JS }: typeof Re2 = require('re2js')
  let compiled: Re2.RE2JS
  try {
    compiled = RE2JS.compile(source)
  } catch (error) {
    throw new Mistake(errorMessage(error), offset, 'patterns have RE2 syntax, without lookaround or backreferences')
  }
  const instructions = compiled.programSize()
  if (instructions > patternInstructions) throw patternTooLarge(offset)
  // `find` uses the engines with constant memory. `test` would build an automaton of up to 8 MiB for each pattern.
  return { instructions, test: (text) => compiled.matcher(text).find() }
}

/** Overestimates the length of a pattern with its counted repeats written out. */
function expandedLength(source: string): number {
  let length = source.length
  let factor = 1
  for (const [, group, min, max] of source.matchAll(/(\)|\\E)?\{(\d+)(?:,(\d*))?\}/g)) {
    const count = Math.max(1, Number(max || min))
    if (group === undefined) length += count
    else factor *= count
  }
  return length * factor
}

function patternTooLarge(offset: number): Mistake {
  const hint = `use smaller repeat counts; the limit is ${RULE_LIMITS.patternInstructions} instructions`
  return new Mistake('the pattern is too large', offset, hint)
}
