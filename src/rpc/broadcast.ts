import { BrokerError } from '../base/errors.ts'
import type { HostId } from '../base/ids.ts'
import type { Member } from '../cluster/member-list.ts'
import { shownState } from '../cluster/underlay/index.ts'
import type { Control, Question } from './admin-rpc.ts'

/** A node that was asked and did not answer. */
export interface SilentNode {
  /** Its name. */
  node: string
  error: string
}

export interface Answers<Answer> {
  answers: { node: Member; answer: Answer }[]
  silent: SilentNode[]
}

export interface AskOptions {
  /** Of all these nodes this one alone; null: all. */
  only?: HostId | null
  /** Operators wait for the slowest: a node that hangs is named instead. Default 1,500. */
  deadlineMs?: number
}

/** Puts questions to all nodes, or those with a role, this one among them. */
export class Everywhere {
  readonly #control: Control
  readonly #members: () => readonly Member[]
  readonly #role: string | null

  /** @param role null: nodes need none */
  constructor(control: Control, members: () => readonly Member[], role: string | null) {
    this.#control = control
    this.#members = members
    this.#role = role
  }

  /** This node. */
  get self(): HostId {
    return this.#members().find(({ self }) => self)!.id
  }

  /** Those that can be asked. */
  alive(): HostId[] {
    return this.#asked()
      .filter(({ state }) => state !== 'dead')
      .map(({ id }) => id)
  }

  /** Who fails is among the silent. */
  async ask<Answer extends object>(question: Question, options: AskOptions = {}): Promise<Answers<Answer>> {
    const { only = null, deadlineMs = 1_500 } = options
    const found: Answers<Answer> = { answers: [], silent: [] }
    const asked = this.#asked().filter(({ id }) => only === null || id === only)
    await Promise.all(
      asked.map(async (node) => {
        try {
          if (node.state === 'dead') throw new BrokerError('UNAVAILABLE', `it is ${shownState(node)}`)
          found.answers.push({ node, answer: (await this.#control.ask(node.id, question, deadlineMs)) as Answer })
        } catch (error) {
          if (!(error instanceof BrokerError)) throw error
          found.silent.push({ node: node.name, error: error.message.replaceAll(node.id, node.name) })
        }
      }),
    )
    return found
  }

  #asked(): Member[] {
    const has = (roles: readonly string[]) => this.#role === null || roles.includes(this.#role)
    return this.#members().filter(({ state, roles }) => state !== 'left' && has(roles))
  }
}
