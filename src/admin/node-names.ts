import { BrokerError } from '../base/errors.ts'
import type { HostId } from '../base/ids.ts'
import type { Member } from '../cluster/member-list.ts'
import { ID_LETTERS, membersNamed } from '../cluster/resolve-member.ts'

/** Nodes by the names that operators give them. */
export class Names {
  readonly #members: () => readonly Member[]

  constructor(members: () => readonly Member[]) {
    this.#members = members
  }

  /** With the beginning of its id where others have the same name; the id itself where its node is not known any more. */
  of(id: string): string {
    const members = this.#members()
    const name = members.find((member) => member.id === id)?.name
    return name === undefined ? id : told(members, id, name)
  }

  /** The node of that name, of that id, or whose id begins so: see {@link membersNamed}. */
  find(nameOrId: string): HostId {
    const members = this.#members().filter(({ state }) => state !== 'left')
    const found = membersNamed(members, nameOrId)
    if (found.length === 1) return found[0]!.id
    if (found.length > 1) {
      const ids = found.map(({ id, state }) => `${id} (${state})`).join(', ')
      const message = `${found.length} nodes have the name "${nameOrId}": give the id, one of ${ids}`
      throw new BrokerError('INVALID_ARGUMENT', message)
    }
    const known = [...new Set(members.map(({ name }) => name))].join(', ')
    throw new BrokerError('NOT_FOUND', `There is no node "${nameOrId}"; there are ${known}`)
  }

  /** Names in place of ids, in sentences. */
  inText(text: string): string {
    const members = this.#members()
    let named = text
    for (const { id, name } of members) if (named.includes(id)) named = named.replaceAll(id, told(members, id, name))
    return named
  }
}

function told(members: readonly Member[], id: string, name: string): string {
  const isShared = members.some((other) => other.name === name && other.id !== id && other.state !== 'left')
  return isShared ? `${name} (${id.slice(0, ID_LETTERS)})` : name
}
