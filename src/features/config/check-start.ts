/** Finds what would keep a node from starting on this machine, besides an invalid configuration. */
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import type { Config, LoadedConfig } from '../../config/index.ts'
import { findPortConflicts, type TcpEndpoint, tcpEndpoints } from '../../config/port-conflicts.ts'
import type { Launch } from '../../process/context.ts'
import { checkDataDirectory, checkFiles } from './check-files.ts'
import { checkStored } from './check-stored.ts'

/** Lower ports may need a privilege. */
const FREE_PORT_MIN = 1024

type Inspected = LoadedConfig & { problems: readonly string[]; knowsDataDirectory: boolean }

/** Returns the problems of a configuration, of its data directory and of the files that it names. It opens no port. */
export async function checkStart(loaded: Inspected, launch: Launch, warnings: string[] = []): Promise<string[]> {
  const problems = [...loaded.problems]
  if (loaded.knowsDataDirectory) problems.push(...(await checkDataDirectory(loaded.config.node.data)))
  if (problems.length === 0) problems.push(...(await checkStored(loaded, launch, warnings)))
  return [...problems, ...(await checkFiles(loaded.config, warnings))]
}

/**
 * Checks that this user can listen on each configured host, and that the ports do not collide once host names are resolved.
 * Another program may still hold them, so an unprivileged port is replaced by a free one.
 */
export async function checkHosts(config: Config): Promise<string[]> {
  const problems: string[] = []
  const resolved: TcpEndpoint[] = []
  for (const endpoint of tcpEndpoints(config)) {
    const { key, host, port } = endpoint
    const address = await tryListening(host, 0)
    if (typeof address === 'string') {
      problems.push(`${key}.host: "${host}" is not an address of this machine (${address})`)
      continue
    }
    resolved.push({ ...endpoint, host: host.includes('%') ? host : address.address })
    if (port < FREE_PORT_MIN && (await tryListening(host, port)) === 'EACCES') {
      problems.push(
        `${key}.port: this user may not listen on port ${port}; choose another, or grant the node that right`,
      )
    }
  }
  return [...problems, ...findPortConflicts(resolved)]
}

/** Opens and closes a port. Returns its address, or the code of the error. */
async function tryListening(host: string, port: number): Promise<AddressInfo | string> {
  const server = createServer((socket) => socket.destroy()).listen({ host, port })
  try {
    await once(server, 'listening')
    return server.address() as AddressInfo
  } catch (error) {
    return (error as NodeJS.ErrnoException).code ?? String(error)
  } finally {
    server.close()
  }
}
