import type { TenantId } from '../../../../src/domain/ids.ts'
import type { GroupCatalog } from '../../../../src/groups/catalog.ts'
import type { DeclaredGroup } from '../../../../src/groups/contract.ts'
import { type GroupKey, groupInbox } from '../../../../src/inbox/index.ts'
import type { TenantSettings } from '../../../../src/plugin/index.ts'
import { ConsumerTrial } from '../../../simulation/world/consumer-trial.ts'
import type { Machine, Node } from '../../../simulation/world/node.ts'
import { TENANT as TENANT_NAME } from '../../../simulation/world/scripted-client.ts'

export const TENANT = TENANT_NAME as TenantId
export const JOBS = '$share/jobs/data'
export const GROUP: GroupKey = { tenant: TENANT, group: 'jobs', filter: 'data', ordered: false }

/** A simulated cluster, as the operator of the group `jobs` uses it. */
export class GroupCluster {
  readonly trial: ConsumerTrial

  private constructor(trial: ConsumerTrial) {
    this.trial = trial
  }

  static async start(settings: Partial<TenantSettings> = {}): Promise<GroupCluster> {
    return new GroupCluster(await ConsumerTrial.start(1, settings))
  }

  get parts(): Node['dataPlane']['parts'] {
    return this.trial.leader.node!.dataPlane.parts
  }

  catalogOf(machine: Machine): GroupCatalog {
    return machine.node!.dataPlane.parts.groups
  }

  run<Value>(promise: Promise<Value>): Promise<Value> {
    return this.trial.it.world.resolve(promise)
  }

  create(options: object = {}): Promise<DeclaredGroup> {
    return this.run(this.parts.groups.create(TENANT, 'jobs', { filter: 'data', ...options }))
  }

  update(options: object): Promise<DeclaredGroup> {
    return this.run(this.parts.groups.update(TENANT, 'jobs', options))
  }

  delete(): Promise<boolean> {
    return this.run(this.parts.groups.delete(TENANT, 'jobs'))
  }

  /** Returns the number of queued messages, or null if the group has no queue. */
  async queued(): Promise<number | null> {
    return (await this.run(this.parts.inbox.queued({ tenant: TENANT, inbox: groupInbox(GROUP) })))?.messages ?? null
  }

  get isRouted(): boolean {
    return this.parts.routes.groupQueues!.list(TENANT).length > 0
  }
}
