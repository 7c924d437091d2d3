import { BrokerError } from '../base/errors.ts'
import type { NodeId } from '../base/ids.ts'
import type { Member } from '../cluster/member-list.ts'
import { ID_PREFIX_LENGTH, resolveMembers } from '../cluster/resolve-member.ts'

/** Translates between node ids and the node names that operators use. */
export class NodeNames {
  readonly #members: () => readonly Member[]

  constructor(members: () => readonly Member[]) {
    this.#members = members
  }

  /**
   * Returns a node's name, with an id prefix appended if the name is ambiguous. Returns the id if the node is unknown.
   */
  of(id: string): string {
    const members = this.#members()
    const name = members.find((member) => member.id === id)?.name
    return name === undefined ? id : displayName(members, id, name)
  }

  /** Finds a node by name, id or id prefix (see {@link resolveMembers}). Throws unless exactly one matches. */
  find(nameOrId: string): NodeId {
    const members = this.#members().filter(({ state }) => state !== 'left')
    const found = resolveMembers(members, nameOrId)
    if (found.length === 1) return found[0]!.id
    if (found.length > 1) {
      const ids = found.map(({ id, state }) => `${id} (${state})`).join(', ')
      const message = `${found.length} nodes have the name "${nameOrId}": give the id, one of ${ids}`
      throw new BrokerError('INVALID_ARGUMENT', message)
    }
    const known = [...new Set(members.map(({ name }) => name))].join(', ')
    throw new BrokerError('NOT_FOUND', `Unknown node "${nameOrId}"; the nodes are ${known}`)
  }

  /** Replaces every node id in the text with the node's name. */
  replaceIds(text: string): string {
    const members = this.#members()
    let named = text
    for (const { id, name } of members)
      if (named.includes(id)) named = named.replaceAll(id, displayName(members, id, name))
    return named
  }
}

function displayName(members: readonly Member[], id: string, name: string): string {
  const isShared = members.some((other) => other.name === name && other.id !== id && other.state !== 'left')
  return isShared ? `${name} (${id.slice(0, ID_PREFIX_LENGTH)})` : name
}
