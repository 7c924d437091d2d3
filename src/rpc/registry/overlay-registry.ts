import { rpcAddressOf } from '../../cluster/member-metadata.ts'
import type { Agent, AgentMember, Overlay } from '../../cluster/overlay/index.ts'
import type { Metadata, UnderlayPort } from '../../cluster/underlay/index.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { ServiceInstance, ServiceRegistry } from './contract.ts'

interface Service {
  agent: Agent
  /** The cached list of the service's instances, or null if it must be rebuilt from gossip. */
  instances: readonly ServiceInstance[] | null
}

/**
 * Discovers the nodes that provide a service, through gossip. Each node announces its services and its address, and its
 * entries disappear when the node does.
 */
export class OverlayRegistry implements ServiceRegistry {
  readonly #overlay: Overlay
  readonly #underlay: UnderlayPort
  readonly #services = new Map<string, Service>()
  readonly #unwatch: () => void

  constructor(overlay: Overlay, underlay: UnderlayPort) {
    this.#overlay = overlay
    this.#underlay = underlay
    this.#unwatch = underlay.on((notice) => {
      if (notice.type !== 'changed') return
      for (const service of this.#services.values()) service.instances = null
    })
  }

  instances(service: string): readonly ServiceInstance[] {
    const known = this.#service(service)
    known.instances ??= known.agent
      .members()
      .map((member) => this.#instance(service, member))
      .filter((instance) => instance !== null)
    return known.instances
  }

  /** Publishes this node's instance of a service, replacing the previous one. */
  announce(instance: ServiceInstance): void {
    this.#service(instance.service).agent.join(metadataOf(instance))
  }

  stop(): void {
    this.#unwatch()
  }

  #service(name: string): Service {
    const known = this.#services.get(name)
    if (known !== undefined) return known
    const service: Service = { agent: this.#overlay.agent(name), instances: null }
    service.agent.watch(() => {
      service.instances = null
    })
    this.#services.set(name, service)
    return service
  }

  /**
   * Describes one node's instance of a service, using the metadata that the node gossips. Returns null if the node has
   * no RPC address or the metadata has no instance id.
   */
  #instance(service: string, { host, metadata }: AgentMember): ServiceInstance | null {
    const { self } = this.#underlay
    const record = host === self.id ? self : this.#underlay.member(host)
    const address = record === null ? null : rpcAddressOf(record)
    return address === null ? null : instanceOf(service, host, address, metadata)
  }
}

export function metadataOf({ id, version, tags, reference, weight, draining, load }: ServiceInstance): Metadata {
  return new Map([
    ['id', id],
    ['version', version],
    ['tags', tags.join('\n')],
    ['reference', reference ?? ''],
    ['weight', String(weight)],
    ['draining', String(draining)],
    ['load', String(load)],
  ])
}

export function instanceOf(service: string, node: NodeId, address: string, metadata: Metadata): ServiceInstance | null {
  const id = metadata.get('id')
  if (id === undefined) return null
  return {
    service,
    id,
    node,
    address,
    version: metadata.get('version') ?? '',
    tags: (metadata.get('tags') ?? '').split('\n').filter((tag) => tag !== ''),
    reference: metadata.get('reference') || null,
    weight: numberOf(metadata.get('weight'), 1),
    draining: metadata.get('draining') === 'true',
    load: numberOf(metadata.get('load'), 0),
  }
}

/** Parses a non-negative number. Returns `absent` for anything else. */
function numberOf(text: string | undefined, absent: number): number {
  const value = Number(text)
  return text !== undefined && text !== '' && Number.isFinite(value) && value >= 0 ? value : absent
}
