import { join } from 'node:path'
import { show } from '../../command/output.ts'
import { OWN_NAMES } from '../invite/invitation.ts'
import { acceptInvitation } from '../invite/join.ts'
import { checkedDataPath, type InitFlags, shellWord } from './init.ts'

/** Writes the files of an invited node without starting it, so that a service manager can. */
export async function initInvited(
  directory: string,
  file: string,
  flags: Pick<InitFlags, 'data' | 'json'>,
): Promise<number> {
  const data = checkedDataPath(directory, flags.data)
  const config = await acceptInvitation(file, { config: join(directory, OWN_NAMES.config) }, data)
  const next = { start: `flockmq start -c ${shellWord(config)}` }
  return show(flags, { config, next }, () => `Start the node:\n  ${next.start}\n`)
}
