/** Adds the peers to the inviting node's own configuration, so that it rejoins them if it loses its data. */
import { accessSync, constants } from 'node:fs'
import { isDeepStrictEqual } from 'node:util'
import { isMap, isScalar, isSeq, type Node, parseDocument } from 'yaml'
import { describeFileError, readTextFileSync } from '../../base/io/text-file.ts'
import { replaceFile } from '../../command/write-files.ts'
import { FILE_BYTES_MAX, hideBraces } from '../../config/config-file.ts'

/**
 * Adds `seeds` to the file. If that is not possible, it returns a warning that says what to do instead.
 * @param source where the running node has its seeds from
 */
export function addOwnSeeds(file: string | null, source: unknown, seeds: readonly string[]): string | null {
  if (seeds.length === 0) return null
  const warning = (cause: string) =>
    `${cause}. Add ${seeds.join(', ')} to this node's cluster.seeds yourself, so that it rejoins its peers if it loses its data`
  if (source !== 'file' && source !== 'default') return warning("this node's seeds come from a flag or a variable")
  if (file === null) return warning('this node has no configuration file')
  try {
    accessSync(file, constants.W_OK)
    const text = withSeeds(readTextFileSync(file, FILE_BYTES_MAX), seeds)
    if (text === null) return warning(`cluster.seeds in "${file}" cannot be edited as a plain list`)
    replaceFile(file, text)
    return null
  } catch (error) {
    return warning(`cannot write "${file}": ${describeFileError((error as Error).cause ?? error)}`)
  }
}

/**
 * Inserts seeds into the text of a configuration file, and keeps every other character. Returns null if the result would
 * differ in anything but these seeds, as it can with YAML's aliases.
 */
export function withSeeds(text: string, seeds: readonly string[]): string | null {
  const before = parse(text)
  const { at, addition } = insertionFor(text, before, seeds)
  const edited = text.slice(0, at) + addition.replaceAll('\n', text.includes('\r\n') ? '\r\n' : '\n') + text.slice(at)
  const content = before.toJS()
  const expected = {
    ...content,
    cluster: { ...content?.cluster, seeds: [content?.cluster?.seeds ?? [], seeds].flat() },
  }
  const after = parse(edited)
  return after.errors.length === 0 && isDeepStrictEqual(after.toJS(), expected) ? edited : null
}

function parse(text: string) {
  return parseDocument(hideBraces(text), { merge: true })
}

function insertionFor(
  text: string,
  document: ReturnType<typeof parse>,
  seeds: readonly string[],
): { at: number; addition: string } {
  const quoted = seeds.map((seed) => JSON.stringify(seed))
  const items = quoted.join(', ')
  const start = (node: unknown) => (node as Node).range![0]
  const end = (node: unknown) => (node as Node).range![1]
  const lineEnd = (node: unknown) => end(node) + text.slice(end(node)).search(/\r?\n|$/)
  const indentOf = (node: unknown) => ' '.repeat(start(node) - text.lastIndexOf('\n', start(node)) - 1)
  const intoFlow = (node: { items: unknown[] }, entry: string) => ({
    at: start(node) + 1,
    addition: node.items.length === 0 ? entry : ` ${entry},`,
  })

  const list = document.getIn(['cluster', 'seeds'], true)
  if (isSeq(list)) {
    const last = list.items.at(-1)
    if (last === undefined) return intoFlow(list, items)
    if (list.flow) return { at: end(last), addition: `, ${items}` }
    return { at: lineEnd(last), addition: quoted.map((seed) => `\n${indentOf(list)}- ${seed}`).join('') }
  }
  const root = isMap(document.contents) ? document.contents : null
  const section = root?.items.find(({ key }) => isScalar(key) && key.value === 'cluster')
  if (section !== undefined) {
    const { key, value } = section
    if (isMap(value) && value.flow) return intoFlow(value, `"seeds": [ ${items} ]`)
    return { at: lineEnd(key), addition: `\n${isMap(value) ? indentOf(value) : '  '}seeds: [ ${items} ]` }
  }
  if (root?.flow) return intoFlow(root, `"cluster": { "seeds": [ ${items} ] }`)
  return { at: text.length, addition: `\ncluster:\n  seeds: [ ${items} ]\n` }
}
