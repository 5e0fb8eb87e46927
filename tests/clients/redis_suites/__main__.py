import sys

from tests.clients.redis_suites.runner import main

sys.exit(main())
