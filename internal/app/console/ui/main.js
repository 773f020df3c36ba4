// @ts-check
// The entry point, and the only script that knows all pages.

import { start } from './app.js'
import * as activity from './activity.js'
import * as bulks from './bulks.js'
import * as failures from './failures.js'
import * as inbox from './inbox.js'
import * as limits from './limits.js'
import * as lock from './lock.js'
import * as locks from './locks.js'
import * as nodes from './nodes.js'
import * as overview from './overview.js'
import * as process from './process.js'
import * as processes from './processes.js'
import * as schedules from './schedules.js'
import * as workers from './workers.js'

start({ '': overview, inbox, processes, process, failures, activity, workers, schedules, limits, locks, lock, bulks, nodes })
