/** Reads a file of rules, and shows a mistake at its place in that file. */
import type { Document, Scalar } from 'yaml'
import { readBounded } from '../../../base/io/bounded-read.ts'
import { yaml } from '../../../base/io/libraries.ts'
import { decodeText, describeFileError, readTextFileSync } from '../../../base/io/text-file.ts'
import { parseYaml } from '../../../base/io/yaml-document.ts'
import { isMapping } from '../../../base/options/mapping.ts'
import { CommandError, usageError } from '../../../command/exit.ts'
import { printFailure } from '../../../command/report-error.ts'
import { reviewRuleYaml } from '../../../config/rule-yaml.ts'
import { findStrayInFilter, strayWarnings } from '../../../domain/stray-characters.ts'
import { parseRules } from '../../../rules/compile.ts'
import { InvalidRule, type RuleDefinition, type RuleProblem } from '../../../rules/contract.ts'
import { formatCaret } from './caret.ts'

/** Maximum size of a file of rules, with its comments and any other keys of a configuration file. */
const BYTES_MAX = 1024 * 1024
const QUOTE_HINT = 'Put each expression and template in quotes: YAML gives { } [ ] ! # and ": " a meaning of its own'

type Path = readonly (string | number)[]

export interface TenantChoice {
  tenant: string
  /** True if `--tenant` was given. If not, the file may name the tenant. */
  hasTenant: boolean
}

/** Reads and checks a file of rules. The file `-` is standard input. */
export async function readRuleFile(file: string, choice: TenantChoice): Promise<RuleFile> {
  const source = file === '-' ? 'standard input' : file
  let text: string
  try {
    text = file === '-' ? await readStdin() : readTextFileSync(file, BYTES_MAX)
  } catch (error) {
    throw usageError(`Cannot read the rules from ${source}: ${describeFileError(error)}`)
  }
  const read = new RuleFile(text, source, choice)
  for (const warning of read.warnings()) printFailure(`warning: ${warning}`)
  return read
}

async function readStdin(): Promise<string> {
  if (process.stdin.isTTY) throw new Error('it is a terminal; give a file, or pipe the rules in')
  return decodeText(await readBounded(process.stdin, BYTES_MAX))
}

/** A YAML or JSON file with a list of rules, that list under the key `rules`, or one rule. Its text is taken literally. */
export class RuleFile {
  readonly tenant: string
  readonly rules: readonly RuleDefinition[]
  readonly #text: string
  readonly #source: string
  readonly #document: Document
  readonly #yamlWarnings: readonly string[]
  /** The path of the list in the document, or null if the document is one rule. */
  readonly #listPath: Path | null

  /** Throws a usage error for the first mistake. */
  constructor(text: string, source: string, choice: TenantChoice) {
    const parsed = parseYaml(text, { merge: true })
    const { document } = parsed
    const { problems, warnings } = reviewRuleYaml(parsed, document.get('rules', true) ?? document.contents, text)
    if (problems.length > 0) {
      const lines = problems.map(({ line, message }) => `${source}:${line}: not valid YAML: ${message}`)
      const needsQuotes = problems.some(
        ({ line, message }) =>
          !message.includes('quotes') && /:\s+[^\s"'].*(\{|: )|:\s+[{!"']/.test(text.split('\n')[line - 1] ?? ''),
      )
      throw usageError([...lines, ...(needsQuotes ? [QUOTE_HINT] : [])].join('\n'))
    }
    this.#text = text
    this.#source = source
    this.#document = document
    this.#yamlWarnings = warnings.map(({ line, message }) => `${source}:${line}: ${message}`)
    const content = this.#content()
    const hasKey = isMapping(content) && 'rules' in content
    const isOneRule = isMapping(content) && !hasKey && ('name' in content || 'filter' in content)
    this.#listPath = isOneRule ? null : hasKey ? ['rules'] : []
    const list = isOneRule ? [content] : hasKey ? content.rules : content
    if (!Array.isArray(list)) {
      const expected = 'expected a list of rules, each beginning with "- name:", at the top level or under "rules:"'
      throw usageError(`${this.#where(this.#find(this.#listPath!).offset)}: ${expected}`)
    }
    this.tenant = this.#tenantOf(list, choice)
    try {
      this.rules = parseRules(list.map(withoutTenant))
    } catch (error) {
      throw error instanceof InvalidRule ? this.explain(error.detail) : error
    }
  }

  /** Returns the error for a mistake in one of the file's rules: its line and column, and a caret under its text. */
  explain(problem: RuleProblem): CommandError {
    const { index, field, position } = problem
    const path = index === null ? (this.#listPath ?? []) : this.#pathOf(index, field)
    const { offset, scalar } = this.#find(path)
    const { message } = new InvalidRule({ ...problem, position: null })
    if (scalar === null || position === null) return usageError(`${this.#where(offset)}: ${message}`)
    const place = this.#where(offsetInSource(this.#text, scalar, position - 1))
    return usageError(`${place}: ${message}\n${formatCaret(String(scalar.value), position - 1)}`)
  }

  /** Awaits a request that has the file's rules, and shows a mistake that the node finds at its place in the file. */
  async locating<Result>(request: Promise<Result>): Promise<Result> {
    try {
      return await request
    } catch (error) {
      const mistake = error instanceof CommandError ? (error.cause as { mistake?: RuleProblem })?.mistake : undefined
      const index = this.rules.findIndex(({ name }) => name === mistake?.rule)
      throw mistake === undefined || index < 0 ? error : this.explain({ ...mistake, index })
    }
  }

  /** Returns a warning for each value that YAML has probably altered, and each filter that looks mistyped. */
  warnings(): string[] {
    const ofFilters = this.rules.flatMap(({ filter }, index) => {
      const place = this.#where(this.#find(this.#pathOf(index, 'filter')).offset)
      return strayWarnings('topic filter', filter, findStrayInFilter).map((warning) => `${place}: ${warning}`)
    })
    return [...this.#yamlWarnings, ...ofFilters]
  }

  #content(): unknown {
    // A number keeps its digits, or the name `007` and the expression `1.0` would change.
    yaml().visit(this.#document, {
      Scalar: (_key, node) => {
        if (typeof node.value === 'number' && String(node.value) !== node.source) node.value = node.source
      },
    })
    try {
      return this.#document.toJS()
    } catch (error) {
      // Excessive expansion of aliases is detected only here.
      throw usageError(`${this.#source}: not valid YAML: ${(error as Error).message}`)
    }
  }

  /** As in the configuration file, a rule may name its tenant. All rules must then belong to the same one. */
  #tenantOf(list: readonly unknown[], { tenant, hasTenant }: TenantChoice): string {
    const named = list.map((rule) => String((isMapping(rule) ? rule.tenant : null) ?? tenant))
    const chosen = hasTenant ? tenant : (named[0] ?? tenant)
    const index = named.findIndex((each) => each !== chosen)
    if (index < 0) return chosen
    const problem = `is "${named[index]}", but ${hasTenant ? '--tenant' : "the first rule's"} is "${chosen}"`
    const hint = 'a file holds the rules of one tenant'
    throw this.explain({ rule: null, index, field: 'tenant', position: null, problem, hint })
  }

  #pathOf(index: number, field: string): Path {
    // Only the third part, the name of a user property, may contain dots.
    const [first = '', second = '', ...rest] = field.split('.')
    const keys = [first, second, rest.join('.')].filter((key) => key !== '')
    return this.#listPath === null ? keys : [...this.#listPath, index, ...keys]
  }

  /** Follows a path as far as the file has it. Returns the offset of the last key, and the value if it is a scalar. */
  #find(path: Path): { offset: number; scalar: Scalar | null } {
    const { isAlias, isMap, isNode, isScalar, isSeq } = yaml()
    let node: unknown = this.#document.contents
    let offset = this.#document.contents?.range?.[0] ?? 0
    for (const step of path) {
      const pair = isMap(node) ? node.items.find(({ key }) => isScalar(key) && String(key.value) === step) : undefined
      const item = isSeq(node) ? node.items[step as number] : undefined
      const start = pair?.key ?? item
      if (!isNode(start)) return { offset, scalar: null }
      offset = start.range![0]
      node = pair === undefined ? item : pair.value
      if (isAlias(node)) node = node.resolve(this.#document)
    }
    return { offset, scalar: isScalar(node) ? node : null }
  }

  #where(offset: number): string {
    const lines = this.#text.slice(0, offset).split('\n')
    return `${this.#source}:${lines.length}:${[...lines.at(-1)!].length + 1}`
  }
}

function withoutTenant(rule: unknown): unknown {
  return isMapping(rule) ? Object.fromEntries(Object.entries(rule).filter(([key]) => key !== 'tenant')) : rule
}

/** One character of a value as its source spells it, for the styles that have escapes. */
const SPELLINGS: Partial<Record<Scalar.Type, RegExp>> = {
  QUOTE_DOUBLE: /\\(?:x..|u....|U........|\r?\n\s*|.)|./gs,
  QUOTE_SINGLE: /''|./gs,
}

/**
 * Converts an index in a scalar's value to an offset in the file. Folding and indentation change only white space, so
 * the two are aligned by counting the other characters.
 */
function offsetInSource(text: string, { type, range, value }: Scalar, index: number): number {
  const isQuoted = type === 'QUOTE_DOUBLE' || type === 'QUOTE_SINGLE'
  const isBlock = type === 'BLOCK_FOLDED' || type === 'BLOCK_LITERAL'
  const start = isBlock ? text.indexOf('\n', range![0]) : range![0] + Number(isQuoted)
  const source = text.slice(start, range![1] - Number(isQuoted)).trimEnd()
  let remaining = String(value).slice(0, index).replaceAll(/\s/g, '').length
  for (const { 0: spelling, index: at } of source.matchAll(SPELLINGS[type!] ?? /./gs)) {
    if (/^(?:\s|\\[\snrt])/.test(spelling)) continue
    if (remaining <= 0) return start + at
    remaining -= spelling.startsWith('\\U') ? 2 : 1
  }
  return start + source.length
}
