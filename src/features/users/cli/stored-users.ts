/** Compares a file of users with the stored ones, for `users import`. */

import { apiRequestTo, openApiStream } from '../../../command/api-client.ts'
import type { Progress } from '../../../command/progress.ts'
import type { Target } from '../../../command/target.ts'
import { readUsers } from '../files/read.ts'
import type { UserInput } from '../user-input.ts'

const READ_MS_MAX = 30 * 60_000

export interface UserName {
  tenant: string
  name: string
}

/** Yields the users of these tenants, with their hashes. */
export async function* storedUsers(target: Target, tenants: Iterable<string>): AsyncGenerator<UserInput & UserName> {
  for (const tenant of tenants) {
    const request = { to: 'read the stored users', params: { tenant }, query: { format: 'jsonl' } } as const
    const response = await openApiStream(
      target,
      'GET /tenants/{tenant}/user-export',
      request,
      AbortSignal.timeout(READ_MS_MAX),
    )
    try {
      for await (const rows of readUsers(response, { format: 'jsonl' }))
        for (const { user } of rows) yield { ...user, tenant }
    } finally {
      response.destroy()
    }
  }
}

/** Deletes users one by one, so that the audit log names each. */
export async function deleteUsers(target: Target, users: readonly UserName[], progress: Progress): Promise<void> {
  for (const [index, params] of users.entries()) {
    await apiRequestTo(target, 'DELETE /tenants/{tenant}/users/{name}', { to: 'delete a user', params }).catch(
      (error: Error) => {
        if ((error.cause as { code?: string } | undefined)?.code !== 'NOT_FOUND') throw error
      },
    )
    progress.update(() => `Deleted ${index + 1} of ${users.length} users`)
  }
}
