import type { RangeClient } from '../kv/client/client.ts'
import type { RetainCommand, RetainResponse } from './store/codec.ts'
import type { RetainQuery, RetainQueryResult } from './store/coprocessor.ts'

/** Sends commands and queries to the replicated ranges that store retained messages. */
export type RetainRanges = RangeClient<RetainCommand, RetainResponse, RetainQuery, RetainQueryResult>
