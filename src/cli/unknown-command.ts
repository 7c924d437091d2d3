/**
 * Reports an unknown command. Commander's own suggestions allow three edits, which turns `clients` into `certs`. These
 * are limited to a known synonym, one typing error, or the start of a name.
 */

import { nearest } from '../base/text/nearest.ts'
import type { AnyCommand } from '../command/commander.ts'

/** For each command, the words that other brokers and tools use for it. The plural of a word counts too. */
export const SYNONYMS: Readonly<Record<string, readonly string[]>> = {
  init: ['setup', 'install', 'new'],
  invite: ['join'],
  start: ['run', 'serve', 'server', 'up', 'daemon', 'foreground'],
  stop: ['shutdown', 'down', 'quit'],
  status: ['info', 'health', 'ping', 'ready', 'ps', 'state', 'stat', 'listener', 'cluster status', 'cluster info'],
  doctor: ['diagnose', 'diagnostic', 'alarm'],
  'log-level': ['log', 'debug'],
  pub: ['publish', 'send', 'produce'],
  sub: ['subscribe', 'listen', 'consume', 'receive'],
  retained: ['retainer', 'topic'],
  streams: ['history'],
  connectors: ['bridge', 'webhook', 'kafka'],
  bench: ['benchmark', 'loadtest', 'perf'],
  sessions: ['client', 'connection', 'device'],
  subs: ['subscription'],
  kick: ['disconnect', 'sessions kick'],
  explain: ['route', 'subscriber'],
  top: ['metric', 'monitor', 'stat', 'topic'],
  tenants: ['namespace', 'vhost'],
  users: ['account', 'device', 'auth'],
  'users add': ['adduser', 'useradd'],
  'users passwd': ['password'],
  roles: ['acl', 'permission'],
  'tokens whoami': ['whoami'],
  bans: ['banned', 'block'],
  'bans remove': ['unban'],
  members: ['node', 'peer', 'cluster node', 'cluster member'],
  decommission: ['leave', 'cluster leave'],
  backup: ['dump', 'export', 'snapshot'],
  'config check': ['validate'],
  'config reload': ['reload'],
  config: ['configure', 'configuration'],
  certs: ['certificate', 'tls', 'ssl'],
  import: ['migrate'],
}

const LIST_VERBS = ['list', 'ls']
/** Subcommands that mean the same. */
const VERBS = [
  LIST_VERBS,
  ['add', 'create', 'new'],
  ['delete', 'remove', 'rm', 'del', 'unset', 'end', 'cancel'],
  ['show', 'get', 'info', 'describe', 'print'],
  ['set', 'update', 'edit'],
  ['check', 'validate'],
  ['passwd', 'password'],
]
/** A shorter word resembles too many names. */
const SIMILAR_CHARS_MIN = 3

/** Ends with a usage error if the leading words of a command line name no command. */
export function refuseUnknownCommand(program: AnyCommand, args: readonly string[]): void {
  if (args.includes('--help')) return
  const path: string[] = []
  let command = program
  for (const word of args[0] === 'help' ? args.slice(1, 2) : args) {
    if (word.startsWith('-') || word === 'help') return
    const next = command.commands.find((each) => [each.name(), ...each.aliases()].includes(word))
    if (next === undefined) return refuse(command, path, word)
    path.push(word)
    command = next
  }
}

function refuse(command: AnyCommand, path: readonly string[], word: string): void {
  const typed = [...path, word].join(' ')
  const synonyms = Object.keys(SYNONYMS).filter((name) =>
    SYNONYMS[name]!.some((synonym) => [synonym, `${synonym}s`].includes(typed.toLowerCase())),
  )
  if (synonyms.length === 0 && !expectsSubcommand(command)) return
  const meant = synonyms.length > 0 ? synonyms : similarCommands(command, path, word.toLowerCase())
  const hint = meant.length === 0 ? '' : `\n(Did you mean ${meant.map((name) => `flockmq ${name}`).join(' or ')}?)`
  command.showHelpAfterError(`(run ${['flockmq', ...path].join(' ')} --help for usage)`)
  command.error(`error: unknown command '${typed}'${hint}`, { code: 'commander.unknownCommand' })
}

/** False if a word can also be an argument of the command, or of `list`, which is the default subcommand. */
function expectsSubcommand(command: AnyCommand): boolean {
  const receivers = [command, ...command.commands.filter((each) => each.name() === 'list')]
  return command.commands.length > 0 && receivers.every((each) => each.registeredArguments.length === 0)
}

function similarCommands(command: AnyCommand, path: readonly string[], word: string): string[] {
  const names = command
    .createHelp()
    .visibleCommands(command)
    .map((each) => each.name())
  const isLong = word.length >= SIMILAR_CHARS_MIN
  const found = [
    names.filter((name) => name === word || name === `${word}s`),
    names.filter((name) => VERBS.some((verbs) => verbs.includes(word) && verbs.includes(name))),
    names.filter((name) => isLong && (name.startsWith(word) || nearest(word, [name], 1) !== null)),
  ].find((matches) => matches.length > 0)
  if (found !== undefined) return found.map((name) => [...path, name].join(' '))
  // A command with `--json` prints its list without a subcommand.
  return LIST_VERBS.includes(word) && command.options.some(({ long }) => long === '--json') ? [path.join(' ')] : []
}
