import { type Command, type Finish, Option } from '../command/commander.ts'
import { collect, examples, integerBetween, withConfig } from '../command/common-options.ts'
import { topCommand } from '../command/top-commands.ts'
import { BENCH_SCENARIOS, declareBench } from './bench/declaration.ts'
import { isOfSuite } from './bench/open-suite.ts'
import { addCheck } from './commands/check.ts'
import { addRecover } from './commands/recover.ts'
import { start } from './commands/start.ts'
import { addStopAndStatus } from './commands/stop-status.ts'
import { startDaemon } from './daemon.ts'
import { declareInit } from './init/declaration.ts'
import { declareInvite } from './invite/declaration.ts'
import { addLocalCluster } from './local-cluster/command.ts'
import { instanceSettings, NODES_MAX } from './local-cluster/plan.ts'

/** Adds the commands that set up, run or repair a node, and `bench`. The larger ones are imported only when they run. */
export function addNodeCommands(program: Command, finish: Finish): void {
  declareInit(program).action(async (directory, flags) => {
    if (flags.join === undefined) finish(await (await import('./init/init.ts')).init(directory, flags))
    else finish(await (await import('./init/init-invited.ts')).initInvited(directory, flags.join, flags))
  })
  declareInvite(program).action(async (host, flags) =>
    finish(await (await import('./invite/invite.ts')).invite(host, flags)),
  )
  addStart(program, finish)
  addStopAndStatus(program, finish)
  addLocalCluster(program, finish)
  addCheck(program, finish)
  addRecover(program, finish)
  declareBench(program).action(async (scenario, flags, command) => {
    const { defaults } = BENCH_SCENARIOS[scenario]
    if (scenario === 'fleet') finish(await (await import('./bench/fleet.ts')).benchFleet(defaults, flags))
    else if (scenario === 'capacity') finish(await (await import('./bench/capacity.ts')).benchCapacity(defaults, flags))
    else if (isOfSuite(scenario)) {
      const hasVersion = command.getOptionValueSource('mqttVersion') !== 'default'
      finish(await (await import('./bench/run.ts')).benchSuite(scenario, flags, hasVersion))
    } else finish(await (await import('./bench/run.ts')).bench(scenario, defaults, flags))
  })
}

function addStart(program: Command, finish: Finish): void {
  withConfig(topCommand(program, 'start', 'Node', 30))
    .description('Start a node, in the foreground or with --daemon in the background.')
    .addOption(
      new Option(
        '--seed <host:port>',
        'address of a cluster node to join; may be repeated; overrides cluster.seeds',
      ).argParser(collect),
    )
    .addOption(
      new Option(
        '--instance <number>',
        `run as node N (1 to ${NODES_MAX}) of this machine: name nN, data directory ./nN, MQTT port 1882+N, and other ports of its own`,
      )
        .argParser(integerBetween(1, NODES_MAX))
        .conflicts('join'),
    )
    .option(
      '--join <file>',
      'start from a file of `flockmq invite`, unpacked once into flockmq-HOST beside it, or to -c',
    )
    .option('--daemon', 'run in the background; wait until the node is ready, then print its pid')
    .option('--accept-loss', 'accept data loss: start even though the disk has lost acknowledged writes')
    .addHelpText(
      'after',
      examples(
        'flockmq start',
        'flockmq start -c /etc/flockmq.yml --data /var/lib/flockmq',
        'flockmq start --set mqtt.listeners.tcp.port=1884 --set log.level=debug',
        'FLOCKMQ_API_PORT=9000 flockmq start --daemon',
        'flockmq start --instance 2 --seed 127.0.0.1:7946 --daemon',
        'flockmq start --join beta.invite --daemon',
        'flockmq start -c conf/cluster.yml --seed 10.0.0.1:7946 --seed 10.0.0.2:7946',
      ),
    )
    .action(async (flags) => {
      // The last setting of a key wins, so --set and --data override those of the instance.
      if (flags.instance !== undefined) flags.set = [...instanceSettings(flags.instance), ...(flags.set ?? [])]
      if (flags.join !== undefined)
        flags.config = await (await import('./invite/join.ts')).acceptInvitation(flags.join, flags)
      if (flags.daemon) finish(await startDaemon(flags))
      // A blocked log pipe must not hold up the shutdown. The logger itself waits for the pipe, with a time limit.
      else process.exit(await start(flags))
    })
}
