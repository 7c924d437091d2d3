import { join } from 'node:path'
import { EMQX_ACL, isEmqxAcl } from '../../../auth/emqx-acl.ts'
import { type Conversion, invalidSource, type Subject } from '../conversion.ts'

const DIRECTIVES_MAX = 100_000
const INCLUDED_FILES_MAX = 1_000

/** One line of `mosquitto.conf`. */
export interface Directive extends Subject {
  /**
   * Everything on the line after the directive's name. mosquitto supports neither quoting nor trailing comments, so the
   * text is taken literally.
   */
  value: string
  /**
   * Whether the import has processed this mosquitto directive. Unprocessed directives are reported to the user at the
   * end.
   */
  handled: boolean
}

/** Maps the old names of mosquitto directives to their current names. */
const ALIASES = new Map([
  ['addresses', 'address'],
  ['auth_plugin', 'plugin'],
  ['clientid', 'remote_clientid'],
  ['maximum_qos', 'max_qos'],
  ['password', 'remote_password'],
  ['retained_persistence', 'persistence'],
  ['username', 'remote_username'],
])

/** Reads a configuration file, and in place of each `include_dir` the `.conf` files of that directory. */
export function readDirectives(file: string, text: string, conversion: Conversion): Directive[] {
  const directives: Directive[] = []
  let included = 0
  const add = (path: string, content: string, isMain: boolean): void => {
    for (const directive of parseLines(path, content)) {
      if (directives.push(directive) > DIRECTIVES_MAX) {
        throw invalidSource(directive, `the configuration has more than ${DIRECTIVES_MAX} directives`)
      }
      if (directive.name !== 'include_dir') continue
      directive.handled = true
      if (!isMain) {
        conversion.note('unneeded', directive, 'include_dir is ignored inside an included file, as in mosquitto')
        continue
      }
      const directory = pathOf(directive, conversion)
      const names = conversion.list(directive, directory).filter((name) => /.\.conf$/.test(name))
      if ((included += names.length) > INCLUDED_FILES_MAX) {
        throw invalidSource(directive, `more than ${INCLUDED_FILES_MAX} files are included`)
      }
      for (const name of names.sort(compareFileNames)) {
        add(join(directory, name), conversion.read(directive, join(directory, name)), false)
      }
    }
  }
  add(file, text, true)
  return directives
}

/** mosquitto's order of included files: alphabetical, with each capital letter just before its lower case. */
function compareFileNames(a: string, b: string): number {
  const key = (name: string) => [...name].map((char) => char.toUpperCase() + char).join('')
  return key(a) < key(b) ? -1 : 1
}

function* parseLines(file: string, text: string): Iterable<Directive> {
  for (const [index, raw] of text.split('\n').entries()) {
    const line = raw.trim()
    if (line === '' || line.startsWith('#')) continue
    const where = `${file}:${index + 1}`
    const name = line.split(/\s/, 1)[0]!
    if (!/^[a-z][\w.-]*$/.test(name)) {
      throw invalidSource(
        { where, name: 'not a mosquitto directive' },
        isEmqxAcl(text) ? EMQX_ACL : 'expected a name, a space and a value, as in mosquitto.conf',
      )
    }
    const directive = { where, name: ALIASES.get(name) ?? name, value: line.slice(name.length).trim(), handled: false }
    if (line.includes('\uFFFD')) throw invalidSource(directive, 'the text is not valid UTF-8; save the file as UTF-8')
    yield directive
  }
}

/**
 * One section of a mosquitto configuration file: the directives that apply to one listener, to one bridge, or to the
 * whole broker.
 */
export class Section {
  readonly #byName = new Map<string, Directive[]>()

  add(directive: Directive): void {
    this.#byName.getOrInsert(directive.name, []).push(directive)
  }

  /** Returns every directive of a name, and marks them as handled. */
  all(name: string): Directive[] {
    const directives = this.#byName.get(name) ?? []
    for (const directive of directives) directive.handled = true
    return directives
  }

  /**
   * Returns the last directive with this name, because it overrides earlier ones. All directives with the name are
   * marked as handled.
   */
  take(name: string): Directive | undefined {
    return this.all(name).at(-1)
  }

  flag(name: string): boolean | undefined {
    const directive = this.take(name)
    return directive && flagOf(directive)
  }

  /**
   * If the boolean mosquitto directive `name` is set to `value`, marks it as handled by the import and returns it.
   * Otherwise returns undefined.
   */
  takeIf(name: string, value: boolean): Directive | undefined {
    return this.flag(name) === value ? this.take(name) : undefined
  }
}

export function wordsOf(directive: Directive): string[] {
  if (directive.value === '') throw invalidSource(directive, 'the value is missing')
  return directive.value.split(/\s+/)
}

export function choiceOf<Choice extends string>(directive: Directive, choices: readonly Choice[]): Choice {
  const word = wordsOf(directive)[0] as Choice
  if (!choices.includes(word)) throw invalidSource(directive, `expected one of ${choices.join(', ')}`)
  return word
}

export function flagOf(directive: Directive): boolean {
  return ['true', '1'].includes(choiceOf(directive, ['true', 'false', '1', '0']))
}

export function integerOf(directive: Directive, [min, max] = [-1, 2 ** 53], word = wordsOf(directive)[0]!): number {
  const value = /^-?\d{1,15}$/.test(word) ? Number(word) : Number.NaN
  if (value >= min && value <= max) return value
  throw invalidSource(directive, `expected a whole number${max < 2 ** 53 ? ` from ${min} to ${max}` : ''}`)
}

export function pathOf(directive: Directive, { source }: Conversion): string {
  if (directive.value === '') throw invalidSource(directive, 'the path is missing')
  return source.locate(directive.value)
}

/**
 * Converts mosquitto's `cafile` and `capath` directives to the path of one PEM file. FlockMQ cannot read a directory of
 * CA certificates, so those in `capath` are copied into a new file called `name`.
 */
export function caFileOf(
  { file, directory }: { file: Directive | undefined; directory: Directive | undefined },
  name: string,
  conversion: Conversion,
): string | undefined {
  if (directory === undefined) return file && pathOf(file, conversion)
  const path = pathOf(directory, conversion)
  const texts = readCaDirectory(directory, conversion)
  if (file !== undefined) texts.push(conversion.read(file, pathOf(file, conversion)))
  if (texts.length === 0) throw invalidSource(directory, `"${path}" has no certificates; run \`openssl rehash\` on it`)
  conversion.note('changed', directory, `its certificates are copied into ${name}`)
  return conversion.addFile(name, texts.join('\n'))
}

/** Reads those files of a CA directory that OpenSSL uses, which are named after the hash of their subject. */
export function readCaDirectory(directory: Directive, conversion: Conversion): string[] {
  const path = pathOf(directory, conversion)
  const entries = conversion.list(directory, path).filter((entry) => /^[0-9a-f]{8}\.\d+$/.test(entry))
  return entries.sort().map((entry) => conversion.read(directory, join(path, entry)))
}
