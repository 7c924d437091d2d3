/** Launches Debian's mosquitto without limits, persistence or logging. */
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { brokerCore, startPinned } from '../child.ts'
import type { Launch, Launched } from './launcher.ts'

export async function launchMosquitto({ port, directory, mosquittoConf }: Launch): Promise<Launched> {
  const file = join(directory, 'mosquitto.conf')
  const lines = [
    `listener ${port} 127.0.0.1`,
    'allow_anonymous true',
    'max_inflight_messages 0',
    'max_queued_messages 0',
    'max_queued_bytes 0',
    'persistence false',
    'sys_interval 0',
    'log_type none',
    ...(mosquittoConf.some((line) => line.startsWith('set_tcp_nodelay')) ? [] : ['set_tcp_nodelay true']),
    ...mosquittoConf,
    // When started as root, mosquitto would switch to a user that cannot read the directory.
    ...(process.getuid?.() === 0 ? ['user root'] : []),
  ]
  writeFileSync(file, `${lines.join('\n')}\n`)
  // Debian keeps it out of the PATH of ordinary users.
  const program = existsSync('/usr/sbin/mosquitto') ? '/usr/sbin/mosquitto' : 'mosquitto'
  return { child: startPinned(brokerCore, program, ['-c', file]), apiPort: 0 }
}
