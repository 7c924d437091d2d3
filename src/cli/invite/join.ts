import { existsSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { stringify } from 'yaml'
import { describeFileError, readTextFileSync } from '../../base/io/text-file.ts'
import { parseEndpoint } from '../../cluster/underlay/shell/addresses.ts'
import { usageError } from '../../command/exit.ts'
import type { ConfigFlags } from '../../command/load-config.ts'
import { printFailure } from '../../command/report-error.ts'
import { createFiles, type NewFile } from '../../command/write-files.ts'
import { literal } from '../init/config-text.ts'
import { ownAddresses, shellWord } from '../init/init.ts'
import { adaptWildcards } from '../init/wildcard.ts'
import { readNamedFile } from './attachments.ts'
import { decodeInvitation, INVITATION_BYTES_MAX, type Invitation, OWN_NAMES, withPaths } from './invitation.ts'
import { byName } from './seed-names.ts'

const HEADER =
  '# Unpacked from an invitation. Repeating `--join` keeps your changes. After one, run `flockmq config reload -c FILE`.\n\n'

/**
 * Unpacks an invitation, with its seeds by name where the names resolve here. Returns the path of the configuration file.
 * @param data the absolute path of the data directory, if it is not to be beside the files
 */
export async function acceptInvitation(file: string, flags: ConfigFlags, data?: string): Promise<string> {
  const { invitation } = readInvitation(file)
  return unpackInvitation(file, flags, await byName(otherSeeds(invitation), invitation.seedNames ?? []), data)
}

/**
 * Unpacks an invitation, unless that was done before, and returns the path of the configuration file. Without `-c`, the
 * directory is beside the invitation, so that the command finds the same node from any working directory.
 */
export function unpackInvitation(file: string, flags: ConfigFlags, namedSeeds?: string[], data?: string): string {
  const { id, invitation } = readInvitation(file)
  const { host, seeds, settings } = invitation
  const config = resolve(flags.config ?? join(dirname(file), `flockmq-${host.replaceAll(':', '-')}`, OWN_NAMES.config))
  const directory = dirname(config)
  const idFile = join(directory, OWN_NAMES.id)
  if (existsSync(idFile) && readNamedFile('--join', idFile).toString().trim() === id) return config

  const others = namedSeeds ?? otherSeeds(invitation)
  if (others.length === 0) {
    throw usageError(
      `"${file}" is for another machine, but this one has the address of its seeds (${seeds.join(', ')}).\n` +
        `For a second node here, run \`flockmq invite ${host} --local 10\`. Behind NAT, set cluster.advertise on the first node.`,
    )
  }
  const content = withPaths(settings, (name) => literal(join(directory, name)))
  content.cluster = Object.assign({ seeds: others }, content.cluster)
  if (data !== undefined) content.node = Object.assign({}, content.node, { data: literal(data) })
  adaptWildcards(content, ownAddresses())
  const files: NewFile[] = [
    ...invitation.files.map(({ name, base64, isPublic }) => ({ name, text: Buffer.from(base64, 'base64'), isPublic })),
    { name: basename(config), text: HEADER + stringify(content, { lineWidth: 0 }) },
    // Written last, so that it marks a complete directory.
    { name: OWN_NAMES.id, text: `${id}\n` },
  ]
  createFiles(
    directory,
    files,
    'start that node with -c instead of --join, or unpack with `flockmq init OTHER-DIRECTORY --join FILE`',
  )
  printFailure(`unpacked the invitation. Other commands find this node with -c ${shellWord(config)}`)
  return config
}

/** Machines can share an address, such as Docker's bridge. A node whose only seed is itself would found a second cluster. */
function otherSeeds({ seeds, isLocal }: Invitation): string[] {
  const own = ownAddresses()
  return seeds.filter((seed) => isLocal || !own.includes(parseEndpoint(seed, 1)?.host ?? ''))
}

function readInvitation(file: string): ReturnType<typeof decodeInvitation> {
  try {
    return decodeInvitation(readTextFileSync(file, INVITATION_BYTES_MAX))
  } catch (error) {
    const isAddress = !existsSync(file) && /:\d+$|^[\d.]+$/.test(file)
    const advice = isAddress ? '; to join through an address, use --seed' : ''
    throw usageError(`Cannot read the invitation "${file}": ${describeFileError(error)}${advice}`)
  }
}
