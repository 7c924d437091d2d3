/** Splits the network between processes that have loaded `firewall.ts`. */
import { renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/** The ports that each process cannot reach, by its pid. */
export type Rules = Record<number, readonly number[]>

/** A process, with the ports on which its peers reach it. */
export interface Peer {
  pid: number
  ports: readonly number[]
}

export class Partition {
  /** The options with which Node.js must start each process. */
  readonly nodeOptions: readonly string[]
  readonly #rulesFile: string

  constructor(directory: string) {
    const firewall = new URL('./firewall.ts', import.meta.url)
    this.#rulesFile = join(directory, 'rules.json')
    this.nodeOptions = ['--import', `${firewall}?${new URLSearchParams({ rules: this.#rulesFile })}`]
    this.heal()
  }

  cut(one: readonly Peer[], other: readonly Peer[]): void {
    const block = (from: readonly Peer[], to: readonly Peer[]) =>
      from.map(({ pid }) => [pid, to.flatMap(({ ports }) => ports)])
    this.#write(Object.fromEntries([...block(one, other), ...block(other, one)]))
  }

  heal(): void {
    this.#write({})
  }

  /** Replaces the file atomically, so that no process reads half of it. */
  #write(rules: Rules): void {
    writeFileSync(`${this.#rulesFile}.new`, JSON.stringify(rules))
    renameSync(`${this.#rulesFile}.new`, this.#rulesFile)
  }
}
