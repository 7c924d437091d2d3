import { BrokerError } from '../base/errors.ts'
import type { Member } from '../cluster/member-list.ts'
import { ID_PREFIX_LENGTH, resolveMembers } from '../cluster/resolve-member.ts'
import { type NodeId, replaceNodeIds } from '../domain/ids.ts'

/** Translates between node ids and the node names that operators use. A worker has the name of its node. */
export class NodeNames {
  readonly #members: () => readonly Member[]
  readonly #remembered: (id: string) => string | null

  /** @param remembered returns the name of a node that is not among the members, such as a removed one */
  constructor(members: () => readonly Member[], remembered: (id: string) => string | null = () => null) {
    this.#remembered = remembered
    this.#members = members
  }

  /**
   * Returns a node's name, with an id prefix appended if the name is ambiguous. Returns the id if the node is unknown.
   */
  of(id: string): string {
    const members = this.#members()
    const found = members.find((member) => member.id === id)
    return found === undefined ? (this.#remembered(id) ?? id) : displayName(members, found)
  }

  /** Finds a node by name, id or id prefix (see {@link resolveMembers}). Throws unless exactly one matches. */
  find(nameOrId: string): NodeId {
    const members = this.#members().filter(({ state, parent }) => state !== 'left' && parent === undefined)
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

  /** Returns the id of the node that a worker belongs to. Any other id is returned unchanged. */
  nodeOf(id: string): string {
    return this.#members().find((member) => member.id === id)?.parent ?? id
  }

  /** Replaces every node id in the text with the node's name. */
  replaceIds(text: string): string {
    const members = this.#members()
    let named = text
    for (const member of members)
      if (named.includes(member.id)) named = named.replaceAll(member.id, displayName(members, member))
    return replaceNodeIds(named, this.#remembered)
  }
}

function displayName(members: readonly Member[], member: Member): string {
  const { name, parent: id = member.id } = member
  const isShared = members.some(
    (other) => other.name === name && other.id !== id && other.state !== 'left' && other.parent === undefined,
  )
  return isShared ? `${name} (${id.slice(0, ID_PREFIX_LENGTH)})` : name
}
