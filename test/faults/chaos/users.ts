/**
 * The users of a run. Many clients share each, because a node computes the slow hash of a password at its first login
 * after every start.
 */
import type { Fleet } from '../../support/fleet.ts'
import { until } from '../../support/wait.ts'
import { TENANT as CONSUMERS } from './consumers/workload.ts'

const allow = (action: string, ...topics: string[]) => ({ effect: 'allow', action, topics })

const ROLES = [
  { tenant: 'default', name: 'presence', rules: [allow('subscribe', '$presence/#')] },
  {
    tenant: 'default',
    name: 'device',
    rules: [allow('publish', 'status/%c', 'w/#'), allow('subscribe', 'command/%c/#')],
  },
  { tenant: CONSUMERS, name: 'worker', rules: [allow('both', '+/jobs/#')] },
]

const USERS = {
  // `flockmq init` has created the role `backend`.
  app: { tenant: 'default', roles: ['backend', 'presence'] },
  device: { tenant: 'default', roles: ['device'] },
  consumer: { tenant: CONSUMERS, roles: ['worker'] },
}

export type User = keyof typeof USERS

export function loginOf(user: User): { username: string; password: Buffer } {
  return { username: `${USERS[user].tenant}/${user}`, password: Buffer.from(`password of ${user}`) }
}

/** Creates the roles and users through the API, and waits until every node has them. */
export async function createUsers({ nodes }: Fleet): Promise<void> {
  const first = nodes[0]!
  await until(() => first.call('GET', '/tenants/default/roles/backend'))
  for (const { tenant, name, rules } of ROLES) await first.call('PUT', `/tenants/${tenant}/roles/${name}`, { rules })
  const users = Object.entries(USERS).map(async ([name, { tenant, roles }]) => {
    const password = loginOf(name as User).password.toString()
    await first.call('POST', `/tenants/${tenant}/users`, { name, password, roles })
    for (const node of nodes) await until(() => node.call('GET', `/tenants/${tenant}/users/${name}`))
  })
  await Promise.all(users)
}
