"""A Django project whose transfers are jobs. Start `holdfast dev`, and run:

python manage.py migrate --run-syncdb
holdfast outbox run --from sqlite:bank.sqlite3 &
python manage.py worker &
python manage.py runserver &
curl localhost:8000/transfers -d source=ann -d target=bob -d amount=20
holdfast job signal transfer-1 approve true
"""

import os

from django.core.management import execute_from_command_line

if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "bank.settings")
    execute_from_command_line()
