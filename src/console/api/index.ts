export { ApiError, call, download, type Input, type Operation, type Result } from './client.ts'
export { type Resource, refreshAll, useLoad, usePoll } from './poll.ts'
export { caller, can, useTenant } from './session.ts'
export { type StreamEvent, type StreamStatus, useStream } from './stream.ts'
