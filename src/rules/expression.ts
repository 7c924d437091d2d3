/**
 * Checks an expression and compiles it to closures. Only the syntax below and the tables of functions.ts can run. There
 * is no loop, so each node runs at most once in an evaluation.
 */
import { nearest } from '../base/text/nearest.ts'
import { calculate, isOperand, type LongDecimal, type Operator, unwrapped } from './arithmetic.ts'
import { RULE_LIMITS } from './contract.ts'
import { Fault, Mistake, suggest } from './errors.ts'
import { FUNCTIONS, findItem, METHODS, OPERATORS, type Overload } from './functions.ts'
import { asMember, Digits, forgetDigits, verbatim } from './json.ts'
import { compilePattern, literalValue, parseSyntax, type SyntaxNode } from './libraries.ts'
import { PROPERTY_NAMES, type Scope, VARIABLES } from './scope.ts'
import { bracketHint, findSlip, longerKeys } from './slips.ts'
import {
  asKey,
  fieldOf,
  isQuotedNumber,
  KINDS,
  type Kind,
  kindOf,
  newMap,
  readable,
  setField,
  type Type,
  type Value,
  type ValueMap,
} from './values.ts'
import { COST, OUT_OF_WORK } from './work.ts'

export type Expression<Result = Value> = (scope: Scope) => Result

/** What the checker knows about the place of an expression in its rule. */
export interface Place {
  hasItem: boolean
  /** A filter that the topic is known to match. */
  filter: string
  /** Collects the rule's likely mistakes. */
  findings: { slips: Mistake[] }
  /** Counts the patterns of all of the tenant's rules. */
  patterns: { count: number; instructions: number }
}

interface Term<Result = Value> {
  type: Type
  run: Expression<Result>
  /** Replaces `run` if an arithmetic operator takes the result of another. */
  operand?: Expression<Value | LongDecimal>
  /** Replaces `run` if the value is only passed on to an output, so that a long decimal keeps its digits. */
  verbatim?: Expression<Result | Digits> | undefined
}

/** A term that may follow `.?` or `[?`, and then gives undefined for a missing value. */
interface MaybeTerm extends Term<Value | undefined> {
  isOptional?: boolean
}

const LOOPS =
  "loops are not available; use forEach to publish the items of a list, or list.find('n', 'temp') to pick one"
const DATES = 'dates and time zones are not available; use time (Unix ms) or isoTime (UTC)'
const REFUSED: readonly [RegExp, string][] = [
  [/^(all|exists|exists_one|map|filter|bind)$/, LOOPS],
  [/^matches$/, "use text.test('pattern'), which runs in linear time"],
  [/^(\w*[dD]ecode\w*|unhex|atob)$/, 'use text.fromHex() or text.fromBase64()'],
  [/^join$/, 'use + or json()'],
  [/^(timestamp|duration|now|get[A-Z]\w*)$/, DATES],
]

/** Compiles an expression whose value must have one of the given kinds. Throws a {@link Mistake}. */
export function compileExpression(text: string, place: Place, kinds: readonly Kind[]): Expression {
  return compile(text, place, 0, (term) => expecting(term, kinds, 0))
}

/**
 * Compiles an expression whose value is written as text. A long decimal that it only selects becomes its exact text.
 * @param offset where the text begins in its field
 */
export function compileOutput(text: string, place: Place, kinds: readonly Kind[] = KINDS, offset = 0): Expression {
  return compile(text, place, offset, (term) => expecting(withDigitsAsText(term), kinds, offset))
}

function compile(text: string, place: Place, offset: number, finish: (term: Term) => Term): Expression {
  if (text.length > RULE_LIMITS.expressionLength)
    throw new Mistake(`the expression is longer than ${RULE_LIMITS.expressionLength} characters`)
  const compiler = new Compiler(text, place, offset)
  const { run } = compiler.root(finish)
  const cost = Math.max(1, compiler.nodes) * COST.step
  return (scope) => {
    scope.spend(cost)
    return run(scope)
  }
}

/** Compiles `topic[N]` with a literal N. */
export function compileLevel(level: number, place: Place, at: number): Expression<string> {
  const levels = place.filter.split('/').length
  if (!place.filter.endsWith('#') && level >= levels)
    throw new Mistake(`the filter has no level ${level}`, at, `its levels are topic[0] to topic[${levels - 1}]`)
  return (scope) => {
    const text = scope.level(level)
    if (text === undefined) throw new Fault(`the topic has no level ${level}`, at)
    return text
  }
}

/** Checks a term's kind now if it is known, and otherwise at each evaluation. */
function expecting(term: Term, kinds: readonly Kind[], at: number): Term {
  const { type, run } = term
  if (kinds === KINDS || (type !== 'dyn' && kinds.includes(type))) return term
  const expected = `expected ${kinds.join(' or ')}`
  if (type !== 'dyn') throw new Mistake(`type error: ${expected}, found ${type}`, at)
  return {
    type,
    run(scope) {
      const value = run(scope)
      if (kinds.includes(kindOf(value))) return value
      throw new Fault(`${expected}, found ${kindOf(value)}`, at)
    },
  }
}

function verbatimOf<Result>(term: Term<Result>): Expression<Result | Digits> {
  return term.verbatim ?? term.run
}

function withDigitsAsText(term: Term): Term {
  const { type, verbatim } = term
  if (verbatim === undefined) return term
  return {
    type,
    run(scope) {
      const value = verbatim(scope)
      return value instanceof Digits ? value.text : value
    },
  }
}

class Compiler {
  nodes = 0
  readonly #text: string
  readonly #place: Place
  readonly #offset: number

  constructor(text: string, place: Place, offset: number) {
    this.#text = text
    this.#place = place
    this.#offset = offset
  }

  root(finish: (term: Term) => Term): Term {
    const [text, offset] = [this.#text, this.#offset]
    const slip = findSlip(text, offset)
    if (slip !== null) this.#place.findings.slips.push(slip)
    try {
      // A plain variable needs no parser, so a tenant whose rules only have simple templates never loads it.
      const term = Object.hasOwn(VARIABLES, text) ? this.variable(text, offset) : this.term(parseSyntax(text, offset))
      return finish(term)
    } catch (error) {
      if (!(error instanceof Mistake) || error.offset === null) throw error
      throw new Mistake(error.message, error.offset, bracketHint(text, error.offset - offset) ?? error.hint)
    }
  }

  term(node: SyntaxNode): Term {
    const term = this.#maybe(node)
    if (term.isOptional) throw new Mistake('the value is optional', this.#at(node), 'add .orValue(...) or .hasValue()')
    return term as Term
  }

  variable(name: string, at: number): Term {
    if (!Object.hasOwn(VARIABLES, name)) {
      const inYaml = name === this.#text && this.#offset === 0 ? ` (in YAML: "'${name}'")` : ''
      const hint = `write payload.${name} for a field or '${name}' for text${inYaml}, or ${suggest(name, Object.keys(VARIABLES))}`
      const meant = Object.keys(VARIABLES).find((known) => known.length > 5 && nearest(name, [known]) !== null)
      // Short names resemble each other too easily: `temp` is a field, and no misspelling of `time`.
      throw new Mistake(`unknown variable ${name}`, at, meant === undefined ? hint : `did you mean ${meant}?`)
    }
    const { type, read, verbatim, needsForEach } = VARIABLES[name]!
    if (needsForEach && !this.#place.hasItem)
      throw new Mistake(`${name} is not available here`, at, 'it exists only in the publish of a rule with forEach')
    return { type, run: read, verbatim }
  }

  #at(node: SyntaxNode): number {
    return this.#offset + node.pos
  }

  #warn(problem: string, at: number, hint: string): void {
    this.#place.findings.slips.push(new Mistake(problem, at, hint))
  }

  /** @param mayMiss true if the caller handles a missing value, so that `find` need not fail */
  #maybe(node: SyntaxNode, mayMiss = false): MaybeTerm {
    this.nodes++
    const at = this.#at(node)
    switch (node.op) {
      case 'value':
        return literal(literalValue(node), at)
      case 'id':
        return this.variable(node.args, at)
      case '.':
      case '[]':
        return this.#access(node.args[0], node.args[1], at, false)
      case '.?':
      case '[?]':
        return this.#access(node.args[0], node.args[1], at, true)
      case 'list': {
        const items = node.args.map((item) => verbatimOf(this.term(item)))
        const run = (scope: Scope) => {
          const list: Value[] = []
          for (const item of items) list.push(asMember(list, list.length, item(scope)))
          return list
        }
        return { type: 'list', run }
      }
      case 'map':
        return this.#map(node.args)
      case '?:': {
        const condition = this.#condition(node.args[0])
        const [yes, no] = [this.term(node.args[1]), this.term(node.args[2])]
        const type = yes.type === no.type ? yes.type : 'dyn'
        return {
          type,
          run: (scope) => (condition(scope) ? yes.run(scope) : no.run(scope)),
          verbatim: (scope) => verbatimOf(condition(scope) ? yes : no)(scope),
        }
      }
      case '&&':
      case '||':
        return logical(this.#condition(node.args[0]), this.#condition(node.args[1]), node.op === '||')
      case '!_':
      case '-_':
        return call(node.op[0]!, OPERATORS[node.op[0]!]!, [this.term(node.args)], at)
      case 'call':
        return this.#function(node.args[0], node.args[1], at)
      case 'rcall':
        return this.#method(node, ...node.args, mayMiss)
      case '+':
      case '-':
      case '*':
      case '/':
      case '%':
        return this.#arithmetic(node.op, node.args[0], node.args[1], at)
      default:
        return this.#binary(node.op, node.args[0], node.args[1], at)
    }
  }

  #condition(node: SyntaxNode): Expression {
    return expecting(this.term(node), ['bool'], this.#at(node)).run
  }

  #binary(operator: string, leftNode: SyntaxNode, rightNode: SyntaxNode, at: number): Term {
    const [left, right] = [this.term(leftNode), this.term(rightNode)]
    if (operator === '==' || operator === '!=') {
      if (left.type !== 'dyn' && right.type !== 'dyn' && left.type !== right.type)
        throw new Mistake(`type error: ${left.type} never equals ${right.type}`, at, CONVERT)
      const isTypeTest = leftNode.op === 'call' && leftNode.args[0] === 'type' && rightNode.op === 'value'
      if (isTypeTest && !KINDS.includes(rightNode.args as Kind))
        throw new Mistake('unknown type', this.#at(rightNode), KNOWN_TYPES)
    }
    const sides = [leftNode, ...(rightNode.op === 'list' ? rightNode.args : [rightNode])]
    if (sides.some((side) => side.op === 'call' && side.args[0] === 'type')) {
      const unknown = sides.find((side) => side.op === 'value' && !KINDS.includes(side.args as Kind))
      if (unknown !== undefined) this.#warn('unknown type', this.#at(unknown), KNOWN_TYPES)
    }
    return call(operator, OPERATORS[operator]!, [left, right], at)
  }

  #arithmetic(operator: Operator, leftNode: SyntaxNode, rightNode: SyntaxNode, at: number): Term {
    const [left, right] = [this.term(leftNode), this.term(rightNode)]
    const [x, y] = [leftNode.args, rightNode.args]
    if (operator === '/' && typeof x === 'bigint' && typeof y === 'bigint' && y !== 0n && x % y !== 0n)
      this.#warn(`${x} / ${y} is ${x / y}, because both are integers`, at, `write ${x}.0 / ${y}`)
    const { type, apply } = resolve(operator, OPERATORS[operator]!, [left, right], at)
    const [first, second] = [left.operand ?? left.run, right.operand ?? right.run]
    const mayMeanSum = operator === '+' && type === 'dyn'
    const operand = (scope: Scope) => {
      const a = first(scope)
      const b = second(scope)
      if (isOperand(a) && isOperand(b)) return calculate(operator, a, b, scope, at)
      if (mayMeanSum && isQuotedNumber(a) && isQuotedNumber(b))
        scope.warn(`numbers in quotes are joined, so '1' + '2' is '12'; ${CONVERT}`, at)
      return apply(scope, unwrapped(a), unwrapped(b))
    }
    return { type, operand, run: (scope) => unwrapped(operand(scope)) }
  }

  #map(nodes: readonly (readonly [SyntaxNode, SyntaxNode])[]): Term {
    const entries = nodes.map(([key, value]) => {
      const at = this.#at(key)
      return { at, key: expecting(this.term(key), ['string', 'number'], at).run, value: verbatimOf(this.term(value)) }
    })
    return {
      type: 'map',
      run(scope) {
        const map = newMap()
        for (const { at, key, value } of entries) {
          const name = asKey(key(scope), scope, at)
          if (name in map) {
            scope.warn('the map has this key twice, and keeps only the last value', at)
            forgetDigits(map, name)
          }
          setField(map, name, asMember(map, name, value(scope)), scope)
        }
        return map
      },
    }
  }

  /** Compiles `a.name` or `a[key]`. With `mayMiss`, or after an optional value, a missing one is no fault. */
  #access(fromNode: SyntaxNode, keyNode: SyntaxNode | string, at: number, mayMiss: boolean): MaybeTerm {
    const name = typeof keyNode === 'string' ? keyNode : keyNode.op === 'value' ? keyNode.args : undefined
    const variable = fromNode.op === 'id' ? fromNode.args : null
    const key = typeof keyNode === 'string' ? literal(keyNode, at) : this.term(keyNode)
    if (variable === 'topic' && typeof keyNode !== 'string') {
      if (typeof name === 'bigint' && !mayMiss)
        return { type: 'string', run: compileLevel(Number(name), this.#place, at) }
      return levelAt(expecting(key, ['number'], at).run, at, mayMiss)
    }
    if (variable === 'properties' && typeof name === 'string' && !PROPERTY_NAMES.includes(name))
      throw new Mistake(`unknown property ${name}`, at, suggest(name, PROPERTY_NAMES))
    const from = this.#maybe(fromNode, mayMiss)
    if (from.type !== 'dyn' && from.type !== 'map' && !(from.type === 'list' && key.type !== 'string')) {
      const hint = from.type === 'bytes' ? 'read a byte with bytes.uint8(0)' : null
      throw new Mistake(`type error: ${from.type} has no fields`, at, hint)
    }
    const readKey = expecting(key, ['string', 'number'], at).run
    const isOptional = mayMiss || from.isOptional === true
    // A key that is written in the rule may be shown to anyone who can read the rule. A computed one may not.
    const missing =
      name === undefined ? 'no such field or item' : `no such ${typeof name === 'string' ? 'field' : 'item'}: ${name}`
    const longer = typeof keyNode === 'string' ? longerKeys(this.#text, at - this.#offset) : []
    const isBeforeOperator = longer.length > 0 && !longer[0]!.includes('.')
    const read = (scope: Scope, keepsDigits: boolean) => {
      const container = from.run(scope)
      if (container === undefined) return undefined
      const index = readKey(scope)
      const kind = kindOf(container)
      let value: Value | undefined
      if (kind === 'map') value = fieldOf(container as ValueMap, asKey(index, scope, at))
      else if (kind === 'list' && typeof index !== 'string') value = (container as Value[])[Number(index)]
      const hint =
        kind === 'map' && (value === undefined || isBeforeOperator) ? keyHint(container as ValueMap, longer) : null
      if (hint !== null) {
        if (value === undefined && !isOptional) throw new Fault(`${missing}; ${hint}`, at)
        scope.warn(`this reads the field ${name}; ${hint}`, at)
      }
      if (value !== undefined) {
        readable(value, at)
        return keepsDigits ? verbatim(container as object, String(index), value) : value
      }
      if (isOptional) return undefined
      const problem = kind === 'map' ? missing : `${missing} (in a value of type ${kind})`
      throw new Fault(problem, at, name === undefined ? String(index) : null)
    }
    return {
      type: 'dyn',
      isOptional,
      run: (scope) => read(scope, false) as Value | undefined,
      verbatim: (scope) => read(scope, true),
    }
  }

  #function(name: string, args: readonly SyntaxNode[], at: number): Term {
    if (name === 'has') {
      if (args.length !== 1 || (args[0]!.op !== '.' && args[0]!.op !== '[]' && !isFind(args[0]!)))
        throw new Mistake('has takes one field', at, 'write has(payload.temp)')
      const { run } = this.#maybe(asOptional(args[0]!), true)
      return { type: 'bool', run: (scope) => run(scope) !== undefined }
    }
    if (!Object.hasOwn(FUNCTIONS, name)) throw unknownFunction(name, at, false)
    return this.#call(name, FUNCTIONS[name]!, args, at)
  }

  #call(name: string, overloads: readonly Overload[], args: readonly SyntaxNode[], at: number): Term {
    const terms = args.map((arg) => (name === 'string' ? withDigitsAsText(this.term(arg)) : this.term(arg)))
    return call(name, overloads, terms, at)
  }

  #method(
    node: SyntaxNode,
    name: string,
    receiver: SyntaxNode,
    args: readonly SyntaxNode[],
    mayMiss: boolean,
  ): MaybeTerm {
    const at = this.#offset + Math.max(node.pos, node.input.indexOf(name, receiver.end))
    if (name === 'test') return this.#test(receiver, args, at)
    if (name === 'find') return this.#find(receiver, args, at, mayMiss)
    if (name === 'orValue' || name === 'hasValue') {
      const optional = this.#maybe(receiver, true)
      const { run, isOptional } = optional
      if (!isOptional || args.length !== (name === 'orValue' ? 1 : 0))
        throw new Mistake(`wrong use of ${name}`, at, 'write payload.?temp.orValue(0) or payload.?temp.hasValue()')
      if (name === 'hasValue') return { type: 'bool', run: (scope) => run(scope) !== undefined }
      const fallback = this.term(args[0]!)
      return {
        type: 'dyn',
        run: orElse(run, fallback.run),
        verbatim: orElse(verbatimOf(optional), verbatimOf(fallback)),
      }
    }
    if (!Object.hasOwn(METHODS, name)) throw unknownFunction(name, at, true)
    return this.#call(name, METHODS[name]!, [receiver, ...args], at)
  }

  #find(receiver: SyntaxNode, args: readonly SyntaxNode[], at: number, mayMiss: boolean): MaybeTerm {
    const isLoop = args[0]?.op === 'id' && !Object.hasOwn(VARIABLES, args[0].args)
    if (args.length !== 2 || isLoop)
      throw new Mistake("find takes a field's name and its value", at, "write payload.find('n', 'temp').v")
    const from = this.#maybe(mayMiss ? asOptional(receiver) : receiver)
    if (from.type !== 'dyn' && from.type !== 'list')
      throw new Mistake(`type error: expected list, found ${from.type}`, at)
    const key = expecting(this.term(args[0]!), ['string'], this.#at(args[0]!)).run
    const wanted = this.term(args[1]!).run
    const isOptional = mayMiss || from.isOptional === true
    const [keyText, wantedText] = args.map(({ start, end }) => this.#text.slice(start, end))
    const missing = `the list has no item whose ${keyText} is ${wantedText}`
    return {
      type: 'map',
      isOptional,
      run(scope) {
        const list = from.run(scope)
        const item = Array.isArray(list) ? findItem(scope, at, list, key(scope) as string, wanted(scope)) : undefined
        if (item !== undefined || isOptional) return item
        throw new Fault(Array.isArray(list) ? missing : `expected list, found ${kindOf(list as Value)}`, at)
      },
    }
  }

  #test(receiver: SyntaxNode, args: readonly SyntaxNode[], at: number): Term {
    const subject = expecting(this.term(receiver), ['string'], at).run
    const [source] = args
    if (args.length !== 1 || source?.op !== 'value' || typeof source.args !== 'string')
      throw new Mistake('test takes one literal pattern', at, "write clientId.test('^sensor-[0-9]+$')")
    if (++this.#place.patterns.count > RULE_LIMITS.patternsPerTenant)
      throw new Mistake(`a tenant's rules may have at most ${RULE_LIMITS.patternsPerTenant} patterns`, at)
    if (source.args.includes('\b'))
      this.#warn(
        '\\b in quotes is a backspace',
        this.#at(source),
        "for a word boundary write r'\\b', without YAML's double quotes",
      )
    const pattern = compilePattern(source.args, this.#at(source))
    this.#place.patterns.instructions += pattern.instructions
    if (this.#place.patterns.instructions > RULE_LIMITS.patternInstructionsPerTenant)
      throw new Mistake(
        `a tenant's patterns may have ${RULE_LIMITS.patternInstructionsPerTenant} instructions in all`,
        at,
      )
    return {
      type: 'bool',
      run(scope) {
        const text = subject(scope) as string
        scope.spend((text.length + COST.step) * pattern.instructions * COST.patternStep)
        return pattern.test(text)
      },
    }
  }
}

const CONVERT = 'convert with int(), double() or string()'
const KNOWN_TYPES = `use one of '${KINDS.join("', '")}'`

function isFind(node: SyntaxNode): boolean {
  return node.op === 'rcall' && node.args[0] === 'find'
}

/** Suggests brackets if the map has one of the keys, which all come from the rule's own text. */
function keyHint(map: ValueMap, keys: readonly string[]): string | null {
  for (const key of keys) if (Object.hasOwn(map, key)) return `write ['${key}'] instead of .${key}`
  return null
}

function literal(value: unknown, at: number): Term {
  if (typeof value === 'object' && value !== null && !(value instanceof Uint8Array))
    throw new Mistake('unsigned integers are not available', at, 'omit the u')
  if (typeof value === 'bigint' && value >= 2n ** 64n) throw new Mistake('the number is too large', at)
  return { type: kindOf(value as Value), run: () => value as Value }
}

/** Makes every step of a path optional, so that `has(a.b.c)` is false if `b` is missing. */
function asOptional(node: SyntaxNode): SyntaxNode {
  if (node.op !== '.' && node.op !== '[]') return node
  const [from, key] = node.args
  const args = [asOptional(from), key]
  return { op: node.op === '.' ? '.?' : '[?]', pos: node.pos, args } as unknown as SyntaxNode
}

function levelAt(index: Expression, at: number, isOptional: boolean): MaybeTerm {
  return {
    type: 'string',
    isOptional,
    run(scope) {
      const level = Number(index(scope))
      const text = Number.isInteger(level) ? scope.level(level) : undefined
      if (text === undefined && !isOptional) throw new Fault('the topic has no such level', at, String(level))
      return text
    },
  }
}

function orElse<Result>(first: Expression<Result | undefined>, fallback: Expression<Result>): Expression<Result> {
  return (scope) => {
    const value = first(scope)
    return value === undefined ? fallback(scope) : value
  }
}

/** As in CEL, either side can decide the result although the other fails: `payload.a > 1 || true` is true. */
function logical(left: Expression, right: Expression, decisive: boolean): Term {
  return {
    type: 'bool',
    run(scope) {
      try {
        if (left(scope) === decisive) return decisive
      } catch (fault) {
        if (!(fault instanceof Fault) || fault === OUT_OF_WORK) throw fault
        scope.spend(COST.fault)
        if (right(scope) === decisive) return decisive
        throw fault
      }
      return right(scope)
    },
  }
}

function call(name: string, overloads: readonly Overload[], args: readonly Term[], at: number): Term {
  const { type, apply } = resolve(name, overloads, args, at)
  const [first, second, third] = args.map(({ run }) => run)
  return { type, run: (scope) => apply(scope, first!(scope), second?.(scope), third?.(scope)) }
}

/** Checks the types of a call. `apply` runs the overload that fits the values. */
function resolve(
  name: string,
  overloads: readonly Overload[],
  args: readonly Term[],
  at: number,
): { type: Type; apply(scope: Scope, a: Value, b?: Value, c?: Value): Value } {
  const fits = (wanted: Type, given: Type) => wanted === 'dyn' || given === 'dyn' || wanted === given
  const candidates = overloads.filter(({ takes }) => {
    return takes.length === args.length && takes.every((wanted, index) => fits(wanted, args[index]!.type))
  })
  if (candidates.length === 0) {
    const given = args.map(({ type }) => (type === 'dyn' ? 'any' : type)).join(', ')
    const accepted = overloads.map(({ takes }) => `(${takes.join(', ').replaceAll('dyn', 'any')})`).join(' or ')
    throw new Mistake(
      `type error: ${name} cannot take (${given})`,
      at,
      `it takes ${accepted}${decodingHint(overloads, args[0]?.type)}`,
    )
  }
  const { gives } = candidates[0]!
  return {
    type: candidates.every((candidate) => candidate.gives === gives) ? gives : 'dyn',
    apply(scope, a, b, c) {
      for (const { takes, run } of candidates) {
        if (accepts(takes[0], a) && accepts(takes[1], b) && accepts(takes[2], c))
          return run(scope, at, a as never, b as never, c as never)
      }
      const given = [a, b, c].slice(0, args.length).map((value) => kindOf(value as Value))
      throw new Fault(`${name} cannot take (${given.join(', ')})${decodingHint(overloads, given[0]!)}`, at)
    },
  }
}

function decodingHint(overloads: readonly Overload[], given: Type | undefined): string {
  const needsBytes = given === 'string' && overloads.every(({ takes }) => takes[0] === 'bytes')
  return needsBytes ? '; get bytes from text with s.fromHex(), s.fromBase64() or bytes(s)' : ''
}

function accepts(wanted: Type | undefined, value: Value | undefined): boolean {
  return value === undefined || wanted === 'dyn' || wanted === kindOf(value)
}

function unknownFunction(name: string, at: number, isMethod: boolean): Mistake {
  const refusal = REFUSED.find(([names]) => names.test(name))
  if (refusal !== undefined) return new Mistake(`the function ${name} is not allowed`, at, refusal[1])
  const functions = [...Object.keys(FUNCTIONS), 'has']
  const methods = [...Object.keys(METHODS), 'test', 'find', 'orValue', 'hasValue']
  const [own, other] = isMethod ? [methods, functions] : [functions, methods]
  const otherForm = `write ${isMethod ? `${name}(x)` : `x.${name}(...)`}`
  return new Mistake(`unknown function ${name}`, at, other.includes(name) ? otherForm : suggest(name, own))
}
