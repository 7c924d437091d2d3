/** Finds the places where YAML would alter the text of a rule. The configuration file and `flockmq rules` share it. */
import type { Document, Scalar } from 'yaml'
import { yaml } from '../base/io/libraries.ts'
import type { YamlDocument, YamlProblem } from '../base/io/yaml-document.ts'

const CONDITIONS = ['when', 'require', 'changed']
const EXPRESSIONS = [...CONDITIONS, 'forEach', 'payload']
const TEXTS = ['filter', 'topic', 'userProperties']
const QUOTE_IT = 'put the whole value in straight quotes'
const TAG = `YAML reads a leading ! as a tag, and removes it; ${QUOTE_IT}`
/** A number, text, map or list cannot be negated, so a `!` before it is meant as a tag. */
const NO_CONDITION = /^(?:-?[\d.]+|'[^']*'|"[^"]*"|\{.*\}|\[.*\])\s*$/s
const EXPRESSION_NUMBER = /^-?(?:0x[\da-f]+|\d+(?:\.\d+)?(?:e[+-]?\d+)?)$/i

/**
 * Restores the spelling of texts that YAML has read as numbers or booleans, and reports what cannot be restored. The
 * result includes the document's own problems.
 * @param rules the node of one rule, or of a list of them
 */
export function reviewRuleYaml(
  { document, lineAt, problems: syntaxProblems }: YamlDocument,
  rules: unknown,
  text: string,
): { problems: YamlProblem[]; warnings: YamlProblem[] } {
  const problems = [...syntaxProblems]
  const warnings: YamlProblem[] = []
  if (rules === undefined || problems.length > 0) return { problems, warnings }
  const targets = aliasTargets(document)
  const aliased = new Set(targets.values())
  for (const [field, node] of scalarsOf(rules, targets)) {
    restoreSpelling(field, node)
    const line = lineAt(node.range![0])
    const mayBeNegated = CONDITIONS.includes(field) || (field === 'payload' && !NO_CONDITION.test(String(node.value)))
    if (node.tag === '!' && mayBeNegated) problems.push({ line, message: TAG })
    const loss = describeLoss(field, node, text, aliased.has(node))
    if (loss !== null) warnings.push({ line, message: `${field}: ${loss}` })
  }
  return { problems, warnings }
}

function restoreSpelling(field: string, node: Scalar): void {
  const { value, source = '' } = node
  if (typeof value !== 'number' && typeof value !== 'boolean') return
  const isRounded = Math.abs(Number(value)) > Number.MAX_SAFE_INTEGER && EXPRESSION_NUMBER.test(source)
  if (TEXTS.includes(field) ? String(value) !== source : EXPRESSIONS.includes(field) && isRounded) node.value = source
}

function describeLoss(field: string, node: Scalar, text: string, isAliased: boolean): string | null {
  const { tag, anchor, value, type, range } = node
  if (field === 'name' || field === 'tenant') return null
  if (tag === '!') return TAG
  if (!TEXTS.includes(field) && !EXPRESSIONS.includes(field)) return null
  if (anchor && !isAliased && type === 'PLAIN')
    return `YAML reads a leading & as an anchor, and removes it; ${QUOTE_IT}`
  if (value === null && field === 'payload')
    return `YAML reads no value here, so the payload stays as it is; write "''" for an empty one, "null" for null, and text as in "'#fff'"`
  if (value === null && (field === 'changed' || field === 'topic'))
    return 'YAML reads no value here, so the key is ignored'
  const isCut =
    type === 'PLAIN' && TEXTS.includes(field) && /^ #(?:[\d{\r\n]|$)/.test(text.slice(range![1], range![1] + 3))
  return isCut ? `YAML reads the text from # on as a comment; ${QUOTE_IT}` : null
}

/** Resolves all aliases in one pass. The library searches the whole document for each. */
function aliasTargets(document: Document): Map<unknown, unknown> {
  const anchors = new Map<string, unknown>()
  const targets = new Map<unknown, unknown>()
  yaml().visit(document, {
    Alias: (_key, node) => void targets.set(node, anchors.get(node.source)),
    Value: (_key, node) => void (node.anchor && anchors.set(node.anchor, node)),
  })
  return targets
}

/** Yields each scalar with its key, through aliases and merges. Names and values of properties have the key `userProperties`. */
function* scalarsOf(root: unknown, targets: ReadonlyMap<unknown, unknown>): Generator<[string, Scalar]> {
  const { isMap, isScalar, isSeq } = yaml()
  const seen = new Set<unknown>()
  const pending: [string, unknown][] = [['', root]]
  for (const [field, given] of pending) {
    const node = targets.get(given) ?? given
    if (isScalar(node)) yield [field, node]
    if (seen.has(node)) continue
    seen.add(node)
    if (isSeq(node)) for (const item of node.items) pending.push([field, item])
    if (!isMap(node)) continue
    for (const { key, value } of node.items) {
      if (field === 'userProperties') pending.push([field, key], [field, value])
      else if (isScalar(key)) pending.push([String(key.value), value])
    }
  }
}
