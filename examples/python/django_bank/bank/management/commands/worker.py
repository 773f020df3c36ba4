from bank.jobs import app
from django.core.management.base import BaseCommand

from holdfast_sdk import Worker


# region command
class Command(BaseCommand):
    help = "Runs jobs until SIGTERM or SIGINT."

    def handle(self, **options: object) -> None:
        Worker(app).run()
        # endregion
