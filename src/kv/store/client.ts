import { randomName } from '../../base/clock.ts'
import type { BrokerError } from '../../base/errors.ts'
import { RoutedClient } from '../client/routed-client.ts'
import type { RangeTransport } from '../client/transport.ts'
import type { Coprocessor } from '../range/coprocessor.ts'
import type { ServeOptions, StoreOptions } from './options.ts'

/**
 * Creates a range client for this store's process. `diskFullError` returns an error while the local disk is almost
 * full, and otherwise null.
 */
export function makeClient<Command, Response, Query, Answer, Effect>(
  { engine, storeId, clock, random, log }: StoreOptions,
  coprocessor: Coprocessor<Command, Response, Query, Answer, Effect>,
  transport: RangeTransport<Command, Response, Query, Answer>,
  options: ServeOptions<Command>,
  diskFullError: () => BrokerError | null,
): RoutedClient<Command, Response, Query, Answer> {
  const grows = (command: Command) => coprocessor.grows?.(command) ?? true
  return new RoutedClient<Command, Response, Query, Answer>({
    service: coprocessor.service,
    transport,
    clock,
    random,
    log,
    // Combine several sources, so that neither a clock step nor a repeated random seed can give two clients the same
    // id.
    incarnation: `${storeId}/${engine.durable()}-${clock.now()}-${randomName(random, 10)}`,
    commandBytes: options.commandBytes,
    grows,
    refuses: (command) => (grows(command) ? diskFullError() : null),
    limits: options.clientLimits ?? {},
  })
}
