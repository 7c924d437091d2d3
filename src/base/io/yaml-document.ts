import type { Document, ErrorCode, LineCounter, Scalar, SchemaOptions, YAMLError, YAMLMap } from 'yaml'
import { parseLimits } from './heap-limits.ts'
import { yaml } from './libraries.ts'
import { parseWithinLimits, YamlLimitError } from './yaml-limits.ts'

export interface YamlProblem {
  line: number
  /** Describes the problem without quoting the YAML file, which may hold secrets. */
  message: string
}

export interface YamlDocument {
  document: Document
  /**
   * The problems found in the YAML text: syntax errors, and valid YAML that would be parsed differently than its author
   * meant.
   */
  problems: YamlProblem[]
  /** Returns the line number for a character offset in the YAML text. */
  lineAt(offset: number): number
}

const PROBLEMS_MAX = 100
const TABS = 'tabs are not allowed as indentation; use spaces'
const QUOTE_IT = 'put the value in straight quotes'

/**
 * Replacements for some error messages of the YAML parser. The originals either quote the file, which may hold secrets,
 * or do not name the usual cause.
 */
const MESSAGES: Partial<Record<ErrorCode, string>> = {
  BAD_DQ_ESCAPE: "invalid backslash escape in double quotes; use 'single quotes'",
  BAD_DIRECTIVE: 'unsupported % directive',
  BAD_SCALAR_START: `a value starts with a reserved character; ${QUOTE_IT}`,
  MULTIPLE_DOCS: 'the file holds more than one document; remove the --- between them',
  TAB_AS_INDENT: TABS,
  TAG_RESOLVE_FAILED: `tags (!name) are not supported; if the value starts with !, ${QUOTE_IT}`,
}

/** Parses a YAML file that a person wrote: the configuration, users or ACL. */
export function parseYaml(text: string, options: SchemaOptions = {}, tokensMax = parseLimits().itemsMax): YamlDocument {
  const lines = new (yaml().LineCounter)()
  const lineAt = (offset: number) => lines.linePos(offset).line
  let document: Document
  try {
    document = compose(text, options, tokensMax, lines)
  } catch (error) {
    if (!(error instanceof YamlLimitError)) throw error
    return {
      document: new (yaml().Document)(),
      problems: [{ line: lineAt(error.offset), message: error.message }],
      lineAt,
    }
  }
  // Treat an unknown YAML tag as an error. The parser only warns about it, and would read `!env TOKEN` as the plain
  // text TOKEN.
  const errors = [...document.errors, ...document.warnings.filter(({ code }) => code === 'TAG_RESOLVE_FAILED')]
  const layout = errors.length > 0 ? findLayoutProblems(text).slice(0, PROBLEMS_MAX) : []
  if (layout.length > 0) return { document, problems: layout, lineAt }
  const found = errors.map((error) => ({ line: lineAt(error.pos[0]), message: describeError(error) }))
  const anchors = new Set<string>()
  const misread: YamlProblem[] = []
  yaml().visit(document, {
    Alias: (_key, { source, range }) => {
      if (anchors.has(source)) return
      misread.push({ line: lineAt(range![0]), message: `* starts an alias, and its anchor is not set; ${QUOTE_IT}` })
    },
    Collection: (_key, node) => {
      if (node.anchor) anchors.add(node.anchor)
      const repeated = yaml().isMap(node) ? findRepeatedKey(node) : null
      if (repeated !== null) misread.push({ line: lineAt(repeated.range![0]), message: 'Map keys must be unique' })
    },
    Scalar: (_key, node) => {
      if (node.anchor) anchors.add(node.anchor)
      const message = describeMisread(node, text)
      if (message !== null) misread.push({ line: lineAt(node.range![0]), message })
    },
  })
  // One mistake in a YAML file often causes several parser errors, so keep only the first error of each line.
  const problems = new Map<number, YamlProblem>()
  for (const problem of [...misread, ...found]) {
    if (!problems.has(problem.line)) problems.set(problem.line, problem)
  }
  return { document, problems: [...problems.values()].sort((a, b) => a.line - b.line).slice(0, PROBLEMS_MAX), lineAt }
}

function compose(text: string, options: SchemaOptions, tokensMax: number, lines: LineCounter): Document {
  // The library's check for repeated keys takes quadratic time, and its errors are too large with a stack trace each.
  const composer = new (yaml().Composer)({ ...options, uniqueKeys: false })
  const { stackTraceLimit } = Error
  Error.stackTraceLimit = 0
  try {
    const [first, second] = composer.compose(parseWithinLimits(text, tokensMax, lines.addNewLine), true, text.length)
    if (second !== undefined)
      first!.errors.push(new (yaml().YAMLParseError)([second.range[0], second.range[1]], 'MULTIPLE_DOCS', ''))
    return first!
  } finally {
    Error.stackTraceLimit = stackTraceLimit
  }
}

function findRepeatedKey({ items }: YAMLMap): Scalar | null {
  const keys = new Set<unknown>()
  for (const { key } of items) {
    if (!yaml().isScalar(key)) continue
    if (keys.has(key.value)) return key
    keys.add(key.value)
  }
  return null
}

/**
 * Finds tab indentation, `//` comments and Markdown code fences. The YAML parser would report these with the wrong line
 * and cause.
 */
function findLayoutProblems(text: string): YamlProblem[] {
  return text.split('\n').flatMap((line, index) => {
    if (line.startsWith('```')) return [{ line: index + 1, message: 'remove the Markdown code fence' }]
    if (line.startsWith('//')) return [{ line: index + 1, message: 'a comment begins with #, not with //' }]
    return /^ *\t\s*[^\s#]/.test(line) ? [{ line: index + 1, message: TABS }] : []
  })
}

function describeError({ code, message }: YAMLError): string {
  // Cut the parser's message at the colon, because the text after it quotes the file, which may hold secrets.
  return MESSAGES[code] ?? message.replace(/(?<=\w): [\s\S]*|\n[\s\S]*/, '')
}

function describeMisread({ type, value, source = '', anchor, range }: Scalar, text: string): string | null {
  if (anchor && value === null && source === '') return `& starts an anchor, which leaves the value empty; ${QUOTE_IT}`
  // The escape \uFFFD is written on purpose, so only the character itself is a sign of another encoding.
  if (range && text.slice(range[0], range[1]).includes('\uFFFD'))
    return 'the text is not valid UTF-8; save the file as UTF-8'
  if (type !== 'PLAIN') return null
  if (/^[“”„‘’‚«»]/.test(source)) return 'typographic quotes do not quote a value; use straight quotes (" or \')'
  const invisible = /^[\p{Zs}\p{Cf}]|[\p{Zs}\p{Cf}]$|(?<=:)\u00A0/u.exec(source)?.[0]
  if (invisible === undefined) return null
  const codePoint = invisible.codePointAt(0)!.toString(16).toUpperCase().padStart(4, '0')
  return `invisible character U+${codePoint}; remove it, or replace it with a plain space`
}

/**
 * Shortens an unknown YAML key for an error message, so that no secret is shown. If the space is missing, as in `{
 * token:abc }`, the value is parsed as part of the key. So everything after the first separator is cut off.
 */
export function withoutValue(key: string): string {
  return key.replace(/([:=\s])[\s\S]+/, '$1...')
}
