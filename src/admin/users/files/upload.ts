import { setImmediate as yieldToEventLoop } from 'node:timers/promises'
import type { UserInput } from '../user-input.ts'
import { refuse } from './fields.ts'
import { type ReadOptions, readUsers, SeenUsers } from './read.ts'

/** Parses an uploaded file of users, who must all belong to `tenant`. Does not block the event loop. */
export async function readUpload(file: Uint8Array, tenant: string, options: ReadOptions): Promise<UserInput[]> {
  const seen = new SeenUsers()
  const users: UserInput[] = []
  for await (const rows of readUsers([file], options)) {
    for (const row of rows) {
      const { tenant: own = tenant, ...user } = row.user
      if (own !== tenant) refuse(`${row.place}: the user "${user.name}" belongs to tenant "${own}", not "${tenant}"`)
      seen.add(tenant, row)
      users.push(user)
    }
    await yieldToEventLoop()
  }
  return users
}
