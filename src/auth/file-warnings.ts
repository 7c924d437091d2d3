import { findStrayInPattern, strayWarnings } from '../domain/stray-characters.ts'
import type { Acl } from './acl.ts'
import { MosquittoAcl } from './mosquitto-acl.ts'
import type { UsersFile } from './users-file.ts'

const WARNINGS_MAX = 20
/** Filling a topic pattern with these values gives its text again. */
const PLACEHOLDERS = { tenant: '%t', user: '%u', clientId: '%c' }

/** Returns the first warnings about a users file or an ACL, such as stray characters. Its text applies as it is. */
export function fileWarnings(content: UsersFile | Acl | MosquittoAcl): string[] {
  const warnings: string[] = []
  for (const warning of allWarnings(content)) {
    if (warnings.push(warning) === WARNINGS_MAX) break
  }
  return warnings
}

function* allWarnings(content: UsersFile | Acl | MosquittoAcl): Generator<string> {
  if (content instanceof MosquittoAcl) yield* content.warnings()
  else if ('users' in content) {
    if (content.isBlank) yield 'the file is empty, so no user can log in with a password: add one with "flockmq passwd"'
    for (const { name } of content.users.values()) yield* strayWarnings('user name', name)
    if (content.acl !== null) yield* allWarnings(content.acl)
  } else {
    for (const [index, { users, tenants, clients, topics }] of content.rules.entries()) {
      const rule = `ACL entry ${index + 1}:`
      for (const name of [users, tenants, clients].flat()) yield* strayWarnings(`${rule} name`, name)
      for (const topic of topics)
        yield* strayWarnings(`${rule} topic`, topic.fill(PLACEHOLDERS, 'allow'), findStrayInPattern)
    }
  }
}
