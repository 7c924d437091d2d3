import type { TenantId } from '../../domain/ids.ts'
import type { GroupQueues, Route, SharedGroup } from '../contract.ts'

type Listener = (incarnation: number | null) => void

/**
 * Tracks which shared subscriptions store their messages in a queue, so that their members can be notified of changes.
 */
export class GroupQueueIndex implements GroupQueues {
  readonly #incarnations = new Map<string, number>()
  readonly #listeners = new Map<string, Set<Listener>>()

  watch({ tenant, group, filter, ordered }: SharedGroup, listener: Listener): () => void {
    const name = nameOf(tenant, group, filter, ordered)
    const listeners = this.#listeners.get(name) ?? new Set()
    this.#listeners.set(name, listeners.add(listener))
    const incarnation = this.#incarnations.get(name)
    if (incarnation !== undefined) listener(incarnation)
    return () => {
      if (listeners.delete(listener) && listeners.size === 0) this.#listeners.delete(name)
    }
  }

  list(tenant: TenantId): SharedGroup[] {
    const prefix = `${tenant}\0`
    const names = [...this.#incarnations.keys()].filter((name) => name.startsWith(prefix))
    return names.map((name) => {
      const cut = name.indexOf('/', prefix.length)
      const ordered = name[prefix.length] === 'o'
      return { tenant, ordered, group: name.slice(prefix.length + 1, cut), filter: name.slice(cut + 1) }
    })
  }

  /**
   * Records that a shared subscription has started or stopped storing its messages in a queue. Changes to other kinds
   * of subscription are ignored.
   */
  update({ tenant, filter, receiver, incarnation }: Route, exists: boolean): void {
    if (receiver.kind !== 'group' || receiver.member.kind !== 'inbox') return
    this.#set(nameOf(tenant, receiver.group, filter, receiver.ordered), exists ? incarnation : null)
  }

  clear(): void {
    for (const name of [...this.#incarnations.keys()]) this.#set(name, null)
  }

  #set(name: string, incarnation: number | null): void {
    if ((this.#incarnations.get(name) ?? null) === incarnation) return
    if (incarnation === null) this.#incarnations.delete(name)
    else this.#incarnations.set(name, incarnation)
    for (const listener of [...(this.#listeners.get(name) ?? [])]) listener(incarnation)
  }
}

function nameOf(tenant: TenantId, group: string, filter: string, ordered: boolean): string {
  return `${tenant}\0${ordered ? 'o' : 's'}${group}/${filter}`
}
