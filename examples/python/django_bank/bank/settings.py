"""Settings for development: the project has no authentication."""

DEBUG = True
SECRET_KEY = "only for this example"
INSTALLED_APPS = ["bank"]
ROOT_URLCONF = "bank.urls"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": "bank.sqlite3",
        # With these, concurrent steps wait for SQLite's lock instead of failing.
        "OPTIONS": {"transaction_mode": "IMMEDIATE"},
        "TEST": {"NAME": "test.sqlite3"},
    }
}
