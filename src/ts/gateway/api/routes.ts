/** The route table. */
import { BACKUP_ROUTE } from './backup_route.js';
import { GROUP_ROUTES } from './group_routes.js';
import { LEASE_ROUTES } from './lease_routes.js';
import { MEMBER_ROUTES } from './member_routes.js';
import { MESSAGE_ROUTES } from './message_routes.js';
import { MOVE_ROUTES } from './move_routes.js';
import { QUEUE_ROUTES } from './queue_routes.js';
import { RELAY_ROUTES } from './relay_routes.js';
import { RESUME_ROUTES } from './resume_routes.js';
import type { Route } from './route.js';
import { SCHEDULE_PREVIEW_ROUTE } from './schedule_preview_route.js';
import { SCHEDULE_ROUTES } from './schedule_routes.js';
import { SEND_ROUTES } from './send_routes.js';
import { SOURCE_ROUTES } from './source_routes.js';
import { STORE_ROUTES } from './store_routes.js';
import { TESTING_ROUTES } from './testing_routes.js';
import { WAITING_SEND_ROUTES } from './waiting_send_routes.js';
import { WORKFLOW_ROUTES } from './workflow_routes.js';

/** The routes that every gateway serves. */
export const ROUTES: readonly Route[] = [
  ...QUEUE_ROUTES,
  ...SEND_ROUTES,
  ...SOURCE_ROUTES,
  ...LEASE_ROUTES,
  ...MESSAGE_ROUTES,
  ...WORKFLOW_ROUTES,
  ...TESTING_ROUTES,
  ...WAITING_SEND_ROUTES,
  ...GROUP_ROUTES,
  ...SCHEDULE_ROUTES,
  SCHEDULE_PREVIEW_ROUTE,
  ...MEMBER_ROUTES,
  ...STORE_ROUTES,
  ...MOVE_ROUTES,
  BACKUP_ROUTE,
  ...RESUME_ROUTES,
  ...RELAY_ROUTES,
];
