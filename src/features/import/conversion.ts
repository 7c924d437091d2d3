import { resolve } from 'node:path'
import type { Role, User } from '../../auth/builtin/records.ts'
import { BrokerError } from '../../base/errors.ts'
import { describeFileError } from '../../base/io/text-file.ts'
import type { ImportedBridge } from './mosquitto-db-bridges.ts'

/**
 * Read access to the files of the broker that is being imported. `read` and `list` throw file system errors, which
 * `describeFileError` turns into messages.
 */
export interface SourceFiles {
  /** Returns the absolute path on this machine for a path that is written in the other broker's configuration. */
  locate(written: string): string
  read(path: string): string
  /** Returns the names in a directory. */
  list(directory: string): string[]
  /** False only if the path is known not to exist. */
  exists(path: string): boolean
  /** The addresses of this machine, by the name of their network interface. */
  interfaces: ReadonlyMap<string, readonly string[]>
}

/**
 * How a setting that was imported from another broker differs from the original:
 * - `permissive`: FlockMQ allows something that the other broker refused.
 * - `unconverted`: a setting or an entry is left out, but clients gain no permission from that.
 * - `changed`: it is converted, but behaves differently.
 * - `unneeded`: it concerns only the other broker's process.
 */
export type NoteKind = 'permissive' | 'unconverted' | 'changed' | 'unneeded'

/**
 * The place in another broker's configuration that an import note or error refers to. It never includes a configured
 * value, which could be a secret.
 */
export interface Subject {
  /** The imported file that the note refers to, with the line number if it is known. */
  where: string
  /** The name of the directive, key, user or role that the note is about. */
  name: string
}

export interface Note extends Subject {
  kind: NoteKind
  text: string
}

export type ConfigValue = string | number | boolean | ConfigValue[] | ConfigTree
export interface ConfigTree {
  [key: string]: ConfigValue | undefined
}

const NAME_LENGTH_MAX = 100

/**
 * Collects the result of importing another broker's configuration. Nothing is written to disk until the whole import is
 * complete.
 */
export class Conversion {
  /** The content of `flockmq.yml`. */
  readonly config: ConfigTree = Object.create(null)
  /** The text files that the import writes besides `flockmq.yml`, by file name. */
  readonly files = new Map<string, string>()
  readonly users: User[] = []
  readonly roles: Role[] = []
  readonly notes: Note[] = []
  /** The path of the `mosquitto.db` to convert, if there is one. */
  database: string | null = null
  /** The bridges whose queues in that database go to their connectors. */
  readonly bridges: ImportedBridge[] = []
  readonly source: SourceFiles
  readonly #directory: string
  /** The notes that were added, so that a setting which several listeners share is reported once. */
  readonly #noted = new Set<string>()

  constructor(source: SourceFiles, directory: string) {
    this.source = source
    this.#directory = directory
    this.set('node.data', resolve(directory, 'data'))
  }

  /** Sets a configuration key, given with dots. */
  set(key: string, value: ConfigValue): void {
    const path = key.split('.')
    const last = path.pop()!
    let tree = this.config
    for (const name of path) tree = (tree[name] ??= Object.create(null)) as ConfigTree
    tree[last] = value
  }

  /** Adds a file to the output of the import. Returns the absolute path that the file will have once it is written. */
  addFile(name: string, content: string): string {
    this.files.set(name, content)
    return resolve(this.#directory, name)
  }

  note(kind: NoteKind, { where, name }: Subject, text: string): void {
    const key = `${where}\0${name}\0${text}`
    if (this.#noted.has(key)) return
    this.#noted.add(key)
    this.notes.push({ kind, where, name: name.slice(0, NAME_LENGTH_MAX), text })
  }

  /**
   * Clamps an imported limit to the minimum and maximum that FlockMQ supports. Adds a note to the import report if that
   * changes the value.
   */
  clamp(subject: Subject, value: number, [min, max]: readonly [number, number]): number {
    if (value < min) this.note('permissive', subject, `raised to ${min}, the lowest value that FlockMQ supports`)
    if (value > max) this.note('changed', subject, `lowered to ${max}, the highest value that FlockMQ supports`)
    return Math.min(max, Math.max(min, value))
  }

  read(subject: Subject, path: string): string {
    return this.#access(subject, path, () => this.source.read(path))
  }

  list(subject: Subject, directory: string): string[] {
    return this.#access(subject, directory, () => this.source.list(directory))
  }

  #access<Result>(subject: Subject, path: string, access: () => Result): Result {
    try {
      return access()
    } catch (error) {
      const advice = this.source.exists(path) ? '' : '; use --root if the files are from a container or another machine'
      throw invalidSource(subject, `cannot read "${path}": ${describeFileError(error)}${advice}`)
    }
  }
}

export function invalidSource({ where, name }: Subject, problem: string): BrokerError {
  return new BrokerError('CONFIG_INVALID', `${where}: ${name.slice(0, NAME_LENGTH_MAX)}: ${problem}`)
}

/**
 * Returns a name that is not in `taken`, and adds it to that set. The name is `wanted`, with a number appended if
 * necessary.
 */
export function uniqueName(wanted: string, taken: Set<string>): string {
  let name = wanted
  for (let number = 2; taken.has(name); number++) name = `${wanted}-${number}`
  taken.add(name)
  return name
}

export const PACKET_BYTES = [1024, 16 * 1024 * 1024] as const
